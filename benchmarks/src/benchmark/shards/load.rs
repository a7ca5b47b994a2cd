//! New rows: what they cost, and where they are stored.

use std::time::{Duration, Instant};

use super::case::Setup;
use super::clients::Protocol;
use super::comparison::{BUSIEST, CPU, Comparison};
use super::system::System;
use super::tables::{LOADED, Rows};
use super::turn::{Readings, Turn};
use super::{Bench, scripts};
use crate::measure::{Metric, Outcome};
use crate::{report, sql};

const STORED: Metric = Metric::lower("accounts of the fullest node, with their index", "MB");
const SIZE: &str = "SELECT pg_total_relation_size('accounts')::text";
/// How long decoding may go on after a commit.
const DECODED_MAX: Duration = Duration::from_secs(120);
/// The pause between two checks whether it has ended.
const LOOK_EVERY: Duration = Duration::from_millis(20);

pub(super) async fn drawn_keys(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    bench.until_quiet().await?;
    let (case, script) = ("INSERT with a drawn key, 3 cells", scripts::insert_with_drawn_key());
    let comparison = Comparison::of_script(bench, case, Protocol::Prepared, &script).await?;
    comparison.report_cost(outcome, CPU.at_most(2.0), BUSIEST);
    Ok(())
}

pub(super) async fn unique_keys(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    bench.until_quiet().await?;
    let scripts = ["users", "guests"].map(scripts::insert_with_name);
    let comparison =
        Comparison::of_two_scripts(bench, "INSERT with a claimed key, against a plain one", scripts).await?;
    comparison.report_cost(outcome, CPU.at_most(2.5), BUSIEST);
    Ok(())
}

pub(super) async fn copy(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    let comparison = copies(bench, "COPY into 3 cells", outcome).await?;
    comparison.report_cost(outcome, CPU.at_most(1.6), BUSIEST);
    Ok(())
}

/// In each turn, one client copies rows into an empty table.
pub(super) async fn copies(bench: &Bench<'_>, case: &'static str, outcome: &mut Outcome) -> anyhow::Result<Comparison> {
    let count = bench.session.options.full_or_quick(300_000, 100_000);
    outcome.note(format!("A COPY has {count} rows, and each is an operation. Its rate counts until the commit returns, and its CPU time until all rows are decoded."));
    let (rows, mut turns) = (Rows::of_accounts(&bench.ours, 1..=count)?, Vec::new());
    for _ in 0..bench.turns() {
        for (side, system) in bench.sides() {
            let before = Readings::of(system)?;
            let wall = rows.copy_into(system, LOADED).await?;
            wait_decoded(system).await?;
            let turn = Turn {
                window: Readings::of(system)?.since(&before),
                operations: count.into(),
                wall,
                latencies: Vec::new(),
                others: None,
            };
            turns.push((side, turn));
            let found = system.value("SELECT count(*)::text FROM loaded").await?;
            anyhow::ensure!(
                found == count.to_string(),
                "{} has {found} of {count} rows",
                system.label
            );
            system.catch_up().await?;
            sql::run(&system.connect().await?, &["TRUNCATE loaded"]).await?;
            system.settle().await?;
        }
    }
    Ok(Comparison { case, turns })
}

/// Waits until each cell's server has sent its WAL to capture. The daemon's status would say so later, and the idle
/// time in between would count.
async fn wait_decoded(system: &System<'_>) -> anyhow::Result<()> {
    let began = Instant::now();
    for cell in &system.cells {
        let client = sql::connect(cell.server, sql::DATABASE).await?;
        let end = sql::value(&client, "SELECT pg_current_wal_flush_lsn()::text").await?;
        let behind = format!(
            "SELECT count(*)::text FROM pg_stat_replication \
             WHERE application_name = 'synapsed capture' AND sent_lsn < '{end}'"
        );
        while sql::value(&client, &behind).await? != "0" {
            anyhow::ensure!(
                began.elapsed() < DECODED_MAX,
                "{} does not decode up to {end}",
                system.label
            );
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
    Ok(())
}

/// Must run before any account is updated.
pub(super) async fn bytes(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    let (case, aim) = if bench.setup == Setup::TwoCells {
        ("bytes after a load, 2 cells", 0.6)
    } else {
        ("bytes after a load, 3 cells", 0.42)
    };
    for (side, system) in bench.sides() {
        let mut fullest = 0.0;
        for cell in 0..system.cells.len() {
            let size = sql::value(&system.server(cell).await?, SIZE).await?;
            fullest = size.parse::<f64>()?.max(fullest);
        }
        outcome.add(case, STORED.at_most(aim), side, fullest / 1e6);
    }
    report::tell(outcome, case);
    Ok(())
}
