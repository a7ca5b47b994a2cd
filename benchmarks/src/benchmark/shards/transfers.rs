//! Transactions that write in two of three cells.

use super::Bench;
use super::clients::Clients;
use super::comparison::{BUSIEST, CPU, Comparison, Load, P50, RATE};
use super::scripts::{self, Keys};
use crate::measure::{Aim, Outcome};

pub(super) async fn alone(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    let all = clients(bench, outcome).await?;
    let loads = [
        Load::new(&bench.ours, all.clone()),
        Load::new(&bench.peer, all[..1].to_vec()),
    ];
    let comparison = Comparison::run(bench, "transfer over 2 cells", loads).await?;
    comparison.report_cost(outcome, CPU.at_most(3.0), BUSIEST);

    let one = Clients {
        count: 1,
        ..all[0].clone()
    };
    let loads = bench.sides().map(|(_, system)| Load::new(system, vec![one.clone()]));
    let comparison = Comparison::run(bench, "transfer over 2 cells, one client", loads).await?;
    comparison.report_speed(outcome, RATE, P50.at_most(3.0));
    Ok(())
}

/// A lookup could do without one snapshot of all cells. The first ten cannot.
pub(super) async fn beside_reads(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    outcome.note("Beside the transfers, one further client reads over the cells without a pause. Their peer is the same cluster without that client.");
    let all = clients(bench, outcome).await?;
    for (case, script) in [
        ("transfers beside lookups, against alone", scripts::lookup()),
        (
            "transfers beside reads of the first ten, against alone",
            scripts::first_ten(),
        ),
    ] {
        let reader = Clients {
            count: 1,
            ..Clients::at(0, script)
        };
        let beside = Load {
            others: Some(reader),
            ..Load::new(&bench.ours, all.clone())
        };
        let comparison = Comparison::run(bench, case, [beside, Load::new(&bench.ours, all.clone())]).await?;
        comparison.report_speed(outcome, RATE.with_aim(Aim::RatioAtLeast(0.8)), P50);
    }
    Ok(())
}

/// The clients of each cell transfer between that cell and the next.
async fn clients(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<Vec<Clients>> {
    outcome.note("A transfer updates two accounts with prepared statements. They are always in two cells, of which one has the client's endpoint.");
    let keys = Keys::of_cells(&bench.ours).await?;
    let at = |cell: usize| {
        let next = (cell + 1) % keys.len();
        Clients::at(cell, scripts::transfer(&keys[cell.min(next)], &keys[cell.max(next)]))
    };
    Ok((0..keys.len()).map(at).collect())
}
