//! Statements that name their shard key: what routing costs, and how the cells divide the work.

use super::Bench;
use super::case::Setup;
use super::clients::{Clients, Protocol};
use super::comparison::{BUSIEST, CPU, Comparison, Load};
use super::scripts::{self, Keys, Script};
use crate::measure::{Metric, Outcome};

pub(super) const WRITE: &str =
    "A write is a transaction that updates an account, reads it, and inserts a row with the same key.";
const ONE_CELL: &str = "In the cases \"1 cell\", `main` has all shards. The cluster has a second cell, because endpoints would not route otherwise. That idle node counts too.";
/// The CPU time of what should cost the same on both sides.
const SAME: f64 = 1.1;

pub(super) async fn read(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    let cases = if bench.setup == Setup::OneCell {
        outcome.note(ONE_CELL);
        [
            ("read by key, prepared, 1 cell", CPU.at_most(1.1)),
            ("read by key, simple, 1 cell", CPU.at_most(1.2)),
        ]
    } else {
        [
            ("read by key, prepared, 3 cells", CPU),
            ("read by key, simple, 3 cells", CPU),
        ]
    };
    in_both_protocols(bench, cases, &scripts::read(&Keys::all(&bench.ours)), outcome).await
}

pub(super) async fn write(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    outcome.note(WRITE);
    let cases = if bench.setup == Setup::OneCell {
        outcome.note(ONE_CELL);
        [
            ("write by key, prepared, 1 cell", CPU.at_most(1.1)),
            ("write by key, with literals, 1 cell", CPU.at_most(1.1)),
        ]
    } else {
        [
            ("write by key, prepared, 3 cells", CPU),
            ("write by key, with literals, 3 cells", CPU),
        ]
    };
    bench.until_quiet().await?;
    in_both_protocols(bench, cases, &scripts::write(&Keys::all(&bench.ours)), outcome).await
}

pub(super) async fn busiest(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    outcome.note(WRITE);
    outcome.note("Clients at their cell use some keys of the cell whose endpoint they have. Those of the peer use as many keys. Clients anywhere use all keys.");
    let [(own, own_aim), (anywhere, anywhere_aim)] = if bench.setup == Setup::TwoCells {
        [
            ("write on 2 cells, clients at their cell", 0.6),
            ("write on 2 cells, clients anywhere", 0.7),
        ]
    } else {
        [
            ("write on 3 cells, clients at their cell", 0.42),
            ("write on 3 cells, clients anywhere", 0.5),
        ]
    };
    bench.until_quiet().await?;
    let keys = Keys::of_cells(&bench.ours).await?;
    let loads = bench.sides().map(|(_, system)| {
        let cells = keys.iter().take(system.cells.len()).enumerate();
        let clients = cells.map(|(cell, keys)| Clients::at(cell, scripts::write(keys)));
        Load::new(system, clients.collect())
    });
    let comparison = Comparison::run(bench, own, loads).await?;
    comparison.report_cost(outcome, CPU, BUSIEST.at_most(own_aim));

    let script = scripts::write(&Keys::all(&bench.ours));
    let comparison = Comparison::of_script(bench, anywhere, Protocol::Prepared, &script).await?;
    comparison.report_cost(outcome, CPU, BUSIEST.at_most(anywhere_aim));
    Ok(())
}

pub(super) async fn with_eight_cells(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    let cases = ["read by key, 8 cells against 2", "write by key, 8 cells against 2"];
    in_second_cell(bench, cases, outcome).await
}

pub(super) async fn with_many_tables(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    note_many_tables(bench, outcome);
    let cases = [
        "read by key, many tables against 2",
        "write by key, many tables against 2",
    ];
    in_second_cell(bench, cases, outcome).await
}

pub(super) fn note_many_tables(bench: &Bench<'_>, outcome: &mut Outcome) {
    let count = bench.ours.layout.spare_tables;
    outcome.note(format!(
        "Many tables are {count} empty sharded tables beside the two that are used. Both sides have two cells."
    ));
}

/// The cases are for prepared statements, and for simple queries. Each has its aim.
pub(super) async fn in_both_protocols(
    bench: &Bench<'_>,
    cases: [(&'static str, Metric); 2],
    script: &Script,
    outcome: &mut Outcome,
) -> anyhow::Result<()> {
    for ((case, cpu), protocol) in cases.into_iter().zip([Protocol::Prepared, Protocol::Simple]) {
        let comparison = Comparison::of_script(bench, case, protocol, script).await?;
        comparison.report_cost(outcome, cpu, BUSIEST);
    }
    Ok(())
}

/// The cases are for reads, and for writes. Both sides have equally many clients, and no statement makes a hop.
async fn in_second_cell(bench: &Bench<'_>, cases: [&'static str; 2], outcome: &mut Outcome) -> anyhow::Result<()> {
    outcome.note(WRITE);
    outcome.note("Where 8 cells or many tables are compared with 2, only the second cell has clients. They use prepared statements, and keys of that cell. The CPU of all nodes includes the idle ones.");
    bench.until_quiet().await?;
    let (ours, peer) = (Keys::of_cells(&bench.ours).await?, Keys::of_cells(&bench.peer).await?);
    let kinds: [fn(&Keys) -> Script; 2] = [scripts::read, scripts::write];
    for (case, script) in cases.into_iter().zip(kinds) {
        let sides = [(&bench.ours, &ours), (&bench.peer, &peer)];
        let loads = sides.map(|(system, keys)| Load::new(system, vec![Clients::at(1, script(&keys[1]))]));
        let comparison = Comparison::run(bench, case, loads).await?;
        comparison.report_cost(outcome, CPU.at_most(SAME), BUSIEST.at_most(SAME));
    }
    Ok(())
}
