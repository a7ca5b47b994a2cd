//! The cells that take no writes.

use synapse_engine_identity::CellName;
use synapse_engine_membership::MemberView;
use synapse_engine_membership::presence::Health;

use super::Status;
use super::findings::{Finding, Severity};

/// Those of which nodes are down, and those of which all nodes answer.
pub(super) fn outages(status: &Status) -> (Vec<Finding>, Vec<Finding>) {
    let view = &status.membership;
    let others = view.other_cells.iter().map(|(cell, members)| (*cell, members));
    let (mut down, mut vacant) = (Vec::new(), Vec::new());
    for (cell, members) in std::iter::once((view.cell, &view.members)).chain(others) {
        let failed = members.iter().filter(|it| it.state == Health::Failed);
        let failed = Vec::from_iter(failed.map(|it| it.node.as_str()));
        let heard = status
            .sharding
            .iter()
            .flat_map(|it| &it.cells)
            .find(|it| it.name == cell);
        let is_out = match cell == view.cell {
            // If all its nodes answer, this node's own problems say why it has no writer.
            true => !failed.is_empty() && lacks_writer(status, members.len() - failed.len()),
            false => failed.len() == members.len() || heard.is_some_and(|it| it.error.is_some()),
        };
        if !is_out || members.is_empty() {
            continue;
        }
        // A cell has no shards before it is added.
        let severity = match heard.and_then(|it| it.added) {
            Some(false) => Severity::Warning,
            Some(true) | None => Severity::Problem,
        };
        let finding = Finding {
            cell: Some(cell),
            ..Finding::new(severity, &message(cell, members, &failed))
        };
        if failed.is_empty() { &mut vacant } else { &mut down }.push(finding);
    }
    (down, vacant)
}

/// Whether this node's cell has no writer, or too few nodes for its commits.
fn lacks_writer(status: &Status, answering: usize) -> bool {
    status.writer.as_ref().is_some_and(|writer| {
        let lacks_quorum = writer.quorum.is_some_and(|quorum| answering < quorum);
        writer.node.is_none() || (lacks_quorum && writer.awaits_quorum && !writer.degraded)
    })
}

fn message(cell: CellName, members: &[MemberView], failed: &[&str]) -> String {
    let (names, verb) = (failed.join(", "), if failed.len() == 1 { "does" } else { "do" });
    let start = format!("start synapsed and PostgreSQL on {names}, or repair the network");
    match members.iter().find(|it| it.state != Health::Failed) {
        None => format!(
            "cell {cell} is down: {names} {verb} not answer, so statements on its shards fail; hint: {start}. If its disks \
             are lost: `synapsectl cell restore {cell}`"
        ),
        Some(asked) if failed.is_empty() => format!(
            "cell {cell} has no writer that answers, so statements on its shards fail; hint: `synapsectl writer show --via {}` \
             says why no node of it writes",
            asked.node
        ),
        Some(_) => format!(
            "cell {cell} takes no writes: {names} {verb} not answer; hint: {start}. For nodes that are lost for good: \
             `synapsectl node remove {}`",
            failed.join(" ")
        ),
    }
}
