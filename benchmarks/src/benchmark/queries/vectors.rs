//! The nearest vectors by pgvector's HNSW indexes: one in each cell, against one of all rows.

use pgvector::Vector;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_postgres::{Client, Statement};

use super::cost::{PATH, Processes};
use super::{Bench, run_on, write_rows};
use crate::measure::{Metric, Outcome, Side};
use crate::run::say;

const CASE: &str = "the nearest 10 vectors";
const RECALL: Metric = Metric::higher("recall", "%");
/// A target is an upper bound, so that of the recall stands here.
const MISSED: Metric = Metric::lower("true neighbours that were not found", "%").at_most(1.0);
const SHARD: &str = "SELECT synapse.shard_table('items', 'id')";
const INDEX: &str = "CREATE INDEX ON items USING hnsw (embedding vector_l2_ops)";
const NEAREST: &str = "SELECT id FROM items ORDER BY embedding <-> $1 LIMIT 10";
/// How often all searches are repeated in a turn.
const PASSES: u32 = 3;

pub(super) async fn measure(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    let options = bench.session.options;
    let (rows, dimensions, searches): (u32, usize, u32) = options.full_or_quick((300_000, 128, 200), (6_000, 32, 30));
    outcome.note(format!("There are {rows} vectors of {dimensions} uniformly random dimensions, and {searches} prepared searches. The indexes and the searches have pgvector's default settings. The true neighbours are the plain server's answer before it has an index."));
    say("    loading and indexing vectors");
    let mut random = StdRng::seed_from_u64(1);
    fill(bench, rows, dimensions, &mut random).await?;
    let targets: Vec<Vector> = (0..searches)
        .map(|_| Vector::from(point(dimensions, &mut random)))
        .collect();
    let [ours, plain] = bench.clients().await?;
    let exact = search(&plain, &plain.prepare(NEAREST).await?, &targets).await?;
    bench.run_on_both(&[INDEX]).await?;
    bench.settle().await?;

    let sides = [
        (Side::Ours, ours, Processes::of_cells(&bench.ours)?),
        (Side::Peer, plain, Processes::of_plain(&bench.plain, &[])),
    ];
    for _ in 0..options.rounds() {
        for (side, client, processes) in &sides {
            let statement = client.prepare(NEAREST).await?;
            let recall = recall_percent(&search(client, &statement, &targets).await?, &exact);
            outcome.add(CASE, RECALL, *side, recall);
            outcome.add(CASE, MISSED, *side, 100.0 - recall);
            let before = processes.read()?;
            for _ in 0..PASSES {
                search(client, &statement, &targets).await?;
            }
            let cost = processes.cost(&before, PASSES * searches)?;
            cost.report(outcome, CASE, PATH.at_most(1.0), *side);
        }
    }
    Ok(())
}

async fn fill(bench: &Bench<'_>, rows: u32, dimensions: usize, random: &mut StdRng) -> anyhow::Result<()> {
    let row = |id: u32| format!("{id}|{:?}", point(dimensions, random));
    write_rows(bench.session, "items", (1..=rows).map(row))?;
    let table = format!("CREATE TABLE items (id int PRIMARY KEY, embedding vector({dimensions}) NOT NULL)");
    bench.run_on_both(&["CREATE EXTENSION vector", table.as_str()]).await?;
    run_on(bench.endpoint_port()?, &[SHARD]).await?;
    bench.spread().await?;
    bench.load("items").await
}

fn point(dimensions: usize, random: &mut StdRng) -> Vec<f32> {
    (0..dimensions).map(|_| random.random::<f32>()).collect()
}

/// The ids that are found for each target.
async fn search(client: &Client, statement: &Statement, targets: &[Vector]) -> anyhow::Result<Vec<Vec<i32>>> {
    let mut found = Vec::new();
    for target in targets {
        let rows = client.query(statement, &[target]).await?;
        let ids: Result<Vec<i32>, _> = rows.iter().map(|row| row.try_get(0)).collect();
        found.push(ids?);
    }
    Ok(found)
}

fn recall_percent(found: &[Vec<i32>], exact: &[Vec<i32>]) -> f64 {
    let pairs = found.iter().zip(exact);
    let hits = pairs.map(|(found, exact)| exact.iter().filter(|id| found.contains(id)).count());
    100.0 * hits.sum::<usize>() as f64 / exact.iter().map(Vec::len).sum::<usize>() as f64
}
