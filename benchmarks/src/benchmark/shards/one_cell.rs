//! A cell without shards, against PostgreSQL alone.

use super::case::Setup;
use super::clients::{Clients, Protocol};
use super::comparison::{BUSIEST, CPU, Comparison, Load, P50, RATE};
use super::scripts::{self, Keys};
use super::{Bench, by_key, load};
use crate::measure::{Aim, Outcome};

/// Enough to keep the cores busy while commits wait, and fewer than a pool has connections.
const BUSY_CLIENTS: u32 = 16;

pub(super) async fn write(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    outcome.note(by_key::WRITE);
    let (case, aim) = if bench.setup == Setup::OneNode {
        ("write on 1 node, against a plain server", 2.8)
    } else {
        outcome.note("The clients of three nodes use the writer's endpoint. Two nodes make a quorum, and the primary waits for one of its standbys. Its WAL senders count as decoding.");
        ("write on 3 nodes, against a primary with 2 standbys", 1.8)
    };
    let script = scripts::write(&Keys::all(&bench.ours));
    let comparison = Comparison::of_script(bench, case, Protocol::Prepared, &script).await?;
    comparison.report_cost(outcome, CPU.at_most(aim), BUSIEST);
    Ok(())
}

pub(super) async fn rates(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    outcome.note(by_key::WRITE);
    outcome.note(format!("For the rates of a cell, {BUSY_CLIENTS} clients use prepared statements. The cell has three nodes and no shards. Its peer is a primary that waits for one of two standbys."));
    let keys = Keys::all(&bench.ours);
    for (case, script, aim) in [
        ("rate of a cell, reads", scripts::read(&keys), 10_000.0),
        ("rate of a cell, writes", scripts::write(&keys), 1_000.0),
    ] {
        let clients = Clients {
            count: BUSY_CLIENTS,
            ..Clients::at(0, script)
        };
        let loads = bench
            .sides()
            .map(|(_, system)| Load::new(system, vec![clients.clone()]));
        let comparison = Comparison::run(bench, case, loads).await?;
        comparison.report_speed(outcome, RATE.with_aim(Aim::OursAtLeast(aim)), P50);
    }
    let comparison = load::copies(bench, "rate of a cell, rows of a COPY", outcome).await?;
    comparison.report_speed(outcome, RATE.with_aim(Aim::OursAtLeast(150_000.0)), P50);
    Ok(())
}
