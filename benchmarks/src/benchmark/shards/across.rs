//! Short reads that need all three cells.

use super::clients::Protocol;
use super::comparison::{BUSIEST, CPU, Comparison};
use super::scripts::{self, Script};
use super::tables::TICKET_COUNT;
use super::{Bench, by_key};
use crate::measure::Outcome;

pub(super) async fn lookup(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    explain(outcome);
    let cases = [
        ("lookup by another key, prepared", CPU.at_most(9.0)),
        ("lookup by another key, simple", CPU.at_most(7.0)),
    ];
    by_key::in_both_protocols(bench, cases, &scripts::lookup(), outcome).await?;
    let scripts = ["", " AND tenant = :own"].map(scripts::frequent_lookup);
    let comparison = Comparison::of_two_scripts(bench, "lookup of a known row, against its shard key", scripts).await?;
    comparison.report_cost(outcome, CPU.at_most(1.5), BUSIEST);
    Ok(())
}

pub(super) async fn count(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    prepared(bench, "count of all, prepared", &scripts::count(), 1.3, outcome).await
}

pub(super) async fn first_ten(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    prepared(
        bench,
        "first ten of all, prepared",
        &scripts::first_ten(),
        10.0,
        outcome,
    )
    .await
}

async fn prepared(
    bench: &Bench<'_>,
    case: &'static str,
    script: &Script,
    aim: f64,
    outcome: &mut Outcome,
) -> anyhow::Result<()> {
    explain(outcome);
    let comparison = Comparison::of_script(bench, case, Protocol::Prepared, script).await?;
    comparison.report_cost(outcome, CPU.at_most(aim), BUSIEST);
    Ok(())
}

fn explain(outcome: &mut Outcome) {
    outcome.note(format!("Lookups, counts and the first ten read a table of {TICKET_COUNT} rows in three cells. Its primary key is not its shard key. Each answer is checked."));
}
