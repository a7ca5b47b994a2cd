//! The law **a lock on a reference table holds wherever its transaction goes**. `engine/setup/sql/shard/locks.sql` is the servers' side.

use std::collections::BTreeSet;

use synapse_engine_identity::CellName;
use synapse_shard_relay::{Bound, Keep};

use crate::branches::Branches;
use crate::branches::ask::Failure;
use crate::multi_cell::run::{firsts, rows_of_each};
use crate::port::{Cells, Connection, Node};

const TAKE: &str = "SELECT synapse.take_locks($1)";

/// One cell after the other takes the locks that the transaction has in `main`.
pub(crate) async fn follow(
    branches: &mut Branches<'_, impl Cells>,
    cells: impl Into<BTreeSet<CellName>>,
) -> Result<(), Failure> {
    let lacking = |cell| Some((cell, branches.distributed().take_reference_locks(cell)?));
    let due = Vec::from_iter(cells.into().into_iter().filter_map(lacking));
    let can_spell = branches.connections.cells().contains(&CellName::MAIN)
        && branches.connections.all().all(|branch| branch.node().proves_order());
    let (true, Some((_, question))) = (can_spell, due.first()) else {
        return Ok(());
    };
    branches.put(CellName::MAIN, &Bound::of(question, &[]))?;
    let answers = rows_of_each(branches, &[CellName::MAIN].into()).await?;
    let Some(locks) = answers.iter().flat_map(firsts).last().filter(|locks| !locks.is_empty()) else {
        return Ok(());
    };
    for (cell, _) in due {
        branches.put(cell, &Bound::of(TAKE, &[locks]))?;
        branches.answer(cell, Keep::Nothing).await?;
    }
    Ok(())
}
