//! `setseed` holds for one connection, to which it pins its session. `random()` in another cell would ignore it.

use synapse_shard_router::{Decision, Refusal, Target};
use synapse_shard_sql::Route;

use crate::dispatcher::Turn;

/// Refuses a statement that would draw random numbers without the session's seed.
pub(crate) fn check(turn: &Turn<'_>, route: &Route, decision: Decision) -> Decision {
    if !route.seed.draws || !(turn.state.is_seeded || route.seed.sets) {
        return decision;
    }
    // A statement that changes the session runs in the first branch.
    let seeded = turn.state.first_branch().unwrap_or(turn.cell());
    let is_elsewhere = match decision {
        Decision::OneCell(target) | Decision::Broadcast(target, _) => {
            matches!(target, Target::Cell(cell) if cell != seeded) && !route.seed.sets
        }
        Decision::SplitInsert | Decision::MultiCellQuery => true,
        Decision::EachCell(_) | Decision::Refuse(_) => false,
    };
    if !is_elsewhere {
        return decision;
    }
    Decision::Refuse(Refusal {
        what: "the statement may draw random numbers in a cell where the session's seed does not hold".to_owned(),
        detail: format!("setseed holds only in cell {seeded}. Functions, views, triggers and defaults count too."),
        hint: "For an order that repeats, sort by a hash, like md5(id || 'seed'). Or connect again, and call setseed \
               in a statement that has the shard key."
            .to_owned(),
    })
}
