//! An update that saw the other write is not in conflict with it, whatever the clocks say.

use super::Kept;
use super::truth::Truth;
use crate::catalog::{row_id, table_of};
use crate::world::World;

pub(super) fn check(world: &World, truth: &Truth) -> Result<(), String> {
    let kept = Kept::new(world);
    for (finder, txn, row) in &world.conflicts {
        // A crash may undo a verdict together with the last copy of its transaction, whose node is then removed.
        if world.nodes[*finder].gone || !kept.has(*txn) {
            continue;
        }
        // A write may have met a commit that became void.
        if world.nodes[*finder].has_undone() {
            continue;
        }
        let met = truth.locals.iter().any(|(other, local)| {
            let of = table_of(row.table);
            let mut written = local.writes.keys().filter(|(table, _)| *table == of);
            let wrote = written.any(|(table, key)| row_id(*table, *key) == *row) || local.truncated.contains(&of);
            wrote && truth.concurrent(*txn, *other)
        });
        if !met {
            return Err(format!("{txn} is in conflict over {row:?} with nothing"));
        }
    }
    Ok(())
}
