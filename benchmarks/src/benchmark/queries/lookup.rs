//! One row by a unique key that is not the shard key, so that each cell must be asked.

use std::time::{Duration, Instant};

use anyhow::Context;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_postgres::{Client, Statement};

use super::{Bench, run_on, write_rows};
use crate::measure::{Metric, Outcome, Side, millis};
use crate::statistics::percentile;

const LATENCY: Metric = Metric::lower("p50 of the latency", "ms").at_most(2.5);
const TABLE: &str = "CREATE TABLE tickets (id bigserial PRIMARY KEY, tenant bigint NOT NULL, title text)";
const SHARD: &str = "SELECT synapse.shard_table('tickets', 'tenant')";
const LOOKUP: &str = "SELECT tenant, title FROM tickets WHERE id = $1";
const TENANTS: i64 = 1000;
/// Lookups in one turn.
const LOOKUPS: usize = 200;

pub(super) async fn measure(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    let options = bench.session.options;
    let rows: i64 = options.full_or_quick(100_000, 5_000);
    outcome.note(format!("One client looks up one of {rows} rows with a prepared statement. It reaches the plain server without a pool. The cells share the cores, so they cannot all answer at once."));
    let row = |id: i64| format!("{id}|{}|ticket {id}", id % TENANTS);
    write_rows(bench.session, "tickets", (1..=rows).map(row))?;
    bench.run_on_both(&[TABLE]).await?;
    run_on(bench.endpoint_port()?, &[SHARD]).await?;
    bench.load("tickets").await?;
    bench.settle().await?;

    let ([ours, plain], mut random) = (bench.clients().await?, StdRng::seed_from_u64(1));
    let sides = [
        (Side::Ours, &ours, ours.prepare(LOOKUP).await?),
        (Side::Peer, &plain, plain.prepare(LOOKUP).await?),
    ];
    for _ in 0..options.rounds() {
        let mut times = [Vec::new(), Vec::new()];
        for _ in 0..options.full_or_quick(10, 1) {
            let ids: Vec<i64> = (0..LOOKUPS).map(|_| random.random_range(1..=rows)).collect();
            for ((_, client, statement), times) in sides.iter().zip(&mut times) {
                times.extend(turn(client, statement, &ids).await?);
            }
        }
        for ((side, _, _), times) in sides.iter().zip(&times) {
            let median = percentile(times, 50).context("rows were looked up")?;
            outcome.add("a lookup by another unique key", LATENCY, *side, millis(median));
        }
    }
    Ok(())
}

async fn turn(client: &Client, statement: &Statement, ids: &[i64]) -> anyhow::Result<Vec<Duration>> {
    let mut times = Vec::new();
    for id in ids {
        let began = Instant::now();
        let row = client.query_one(statement, &[id]).await?;
        times.push(began.elapsed());
        let tenant: i64 = row.try_get(0)?;
        anyhow::ensure!(tenant == id % TENANTS, "ticket {id} has the tenant {tenant}");
    }
    Ok(times)
}
