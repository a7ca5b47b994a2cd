//! What routing costs, and how the cells divide work and rows.

use std::time::Duration;

use anyhow::Context;
use futures_util::future::try_join_all;

use super::{Bench, endpoint, server, settle, writer_port};
use crate::measure::{Metric, Outcome, Side, micros_each};
use crate::ours::Ours;
use crate::{cpu, pgbench, sql};

const CPU: Metric = Metric::lower("CPU of all nodes for a transaction", "µs").at_most(1.25);
const BUSIEST: Metric = Metric::lower("CPU of the busiest node for a transaction", "µs");
const STORED: Metric = Metric::lower("accounts of the fullest node, with their index", "MB");
const LOAD: Metric = Metric::lower("time", "s").at_most(1.25);
/// For one, two and three cells: the case, and the target for the busiest node.
const CASES: [(&str, f64); 3] = [
    ("pgbench by key, 1 cell", 1.25),
    ("pgbench by key, 2 cells", 0.6),
    ("pgbench by key, 3 cells", 0.42),
];
const SCRIPT: &str = "\\set id random(1, :rows)
\\set delta random(-5000, 5000)
BEGIN;
UPDATE accounts SET balance = balance + :delta WHERE id = :id;
SELECT balance FROM accounts WHERE id = :id;
INSERT INTO history (account, delta) VALUES (:id, :delta);
END;
";
const CLIENTS: usize = 6;

/// Measures while the first `cells` cells have all shards.
pub(super) async fn by_key(bench: &Bench<'_>, cells: usize, outcome: &mut Outcome) -> anyhow::Result<()> {
    outcome.note(format!("pgbench's transaction updates an account, reads it, and inserts a row with the same key. Its {CLIENTS} clients are spread over the endpoints of the cells that have shards. A node is its server and its daemon. Sizes follow a VACUUM FULL."));
    let (case, target) = CASES[cells - 1];
    let sides = [(Side::Ours, &bench.sharded, cells), (Side::Peer, &bench.unsharded, 1)];
    for (side, ours, cells) in sides {
        let mut fullest = 0.0;
        for cell in 0..cells {
            let client = server(ours, cell).await?;
            sql::run(&client, &["VACUUM (FULL, ANALYZE) accounts"]).await?;
            let size = sql::value(&client, "SELECT pg_total_relation_size('accounts')::text").await?;
            fullest = size.parse::<f64>()?.max(fullest);
        }
        outcome.add(case, STORED.at_most(target), side, fullest / 1e6);
        settle(ours).await?;
    }
    for round in 0..bench.session.options.rounds() {
        for (side, ours, used) in sides {
            let name = format!("shards-{}-{cells}-{round}", side.name());
            let (transactions, spent) = load(bench, ours, used, &name).await?;
            let busiest = *spent.iter().max().context("a cell has a node")?;
            outcome.add(case, CPU, side, micros_each(spent.iter().sum(), transactions));
            outcome.add(case, BUSIEST.at_most(target), side, micros_each(busiest, transactions));
        }
    }
    Ok(())
}

/// Returns the number of transactions, and what each node has spent on them.
async fn load(bench: &Bench<'_>, ours: &Ours, cells: usize, name: &str) -> anyhow::Result<(u64, Vec<Duration>)> {
    let (session, script) = (bench.session, bench.file("by-key.sql"));
    std::fs::write(&script, SCRIPT)?;
    let (clients, each) = (CLIENTS / cells, session.options.full_or_quick(2000, 100));
    let (rows, script) = (bench.rows, script.display());
    let arguments = format!("-n -M prepared -c {clients} -t {each} -D rows={rows} -f {script}");
    let run = async |cell| {
        let (name, port) = (format!("{name}-{cell}"), writer_port(ours, cell)?);
        pgbench::run_with(&session.server.bin, &session.raw, &name, port, &arguments).await
    };
    let spent = |cell| {
        let node = ours.record_of(cell)?;
        let daemon = node.engine_pid.context("the daemon does not run")?;
        anyhow::Ok(cpu::of_process(daemon)? + cpu::of_server(&node.data_dir)?)
    };
    let before = (0..cells).map(spent).collect::<anyhow::Result<Vec<_>>>()?;
    let summaries = try_join_all((0..cells).map(run)).await?;
    let since = |(cell, before): (usize, Duration)| Ok(spent(cell)?.saturating_sub(before));
    let spent: anyhow::Result<_> = before.into_iter().enumerate().map(since).collect();
    Ok((summaries.iter().map(|summary| summary.transactions).sum(), spent?))
}

/// One `COPY FROM` through an endpoint.
pub(super) async fn split_copy(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    let (file, rows) = (bench.file("rows.tsv"), bench.rows / 6);
    outcome.note(format!("The COPY has {rows} rows."));
    let lines: String = (1..=rows).map(|id| format!("{id}\t0\t{:84}\n", "")).collect();
    std::fs::write(&file, lines)?;
    let copy = format!("\\copy loaded FROM '{}'", file.display());
    for round in 0..bench.session.options.rounds() {
        for (side, ours) in [(Side::Ours, &bench.sharded), (Side::Peer, &bench.unsharded)] {
            let name = format!("shards-copy-{}-{round}", side.name());
            let mut psql = bench.psql(writer_port(ours, 0)?, &copy);
            let ran = bench.session.raw.run(&name, &mut psql).await?;
            anyhow::ensure!(ran.stdout.trim() == format!("COPY {rows}"), "{}", ran.stdout);
            outcome.add("COPY into 3 cells", LOAD, side, ran.wall.as_secs_f64());
            sql::run(&endpoint(ours).await?, &["TRUNCATE loaded"]).await?;
            settle(ours).await?;
        }
    }
    Ok(())
}
