//! Checks whether the rows that now have some keys are those that a peer asks about.

use std::collections::BTreeSet;
use std::sync::Mutex;

use synapse_engine_identity::{ColumnId, RowId, VersionVector};
use synapse_engine_local::damage;
use synapse_engine_local::error::Error;
use synapse_engine_local::shared::Shared;
use synapse_engine_local::stream::{NodeKernel, lock};
use synapse_engine_plan::{Removal, replaces, take_away};

/// Those of `rows` that were removed from their key by a transaction that is applied here and that the peer has not `seen`.
/// What this node's capture has read counts as applied.
pub(super) async fn taken_away(
    shared: &Shared,
    kernel: &Mutex<NodeKernel>,
    rows: &[RowId],
    seen: &VersionVector,
    by: Removal,
) -> Result<BTreeSet<RowId>, Error> {
    let (mut written, applied) = {
        let mut kernel = lock(kernel);
        let mut is_written = |row: &RowId| {
            kernel
                .registers_mut()
                .known(*row)
                .into_iter()
                .any(|txn| !seen.covers(txn))
        };
        let written: BTreeSet<RowId> = rows.iter().copied().filter(&mut is_written).collect();
        let mut applied = VersionVector::clone(kernel.stamper().applied());
        applied.advance(shared.me, kernel.stamper().state().captured);
        (written, applied)
    };
    let (directory, mut gone) = (shared.directory(), BTreeSet::new());
    for (origin, up_to) in applied.iter() {
        if written.is_empty() {
            break;
        }
        // What is pruned, the peer has applied.
        let log = shared.logs.journal.log(origin)?;
        let after = seen.get(origin).max(log.begin());
        let mut reader = log.read_after(after)?;
        while let Some(block) = damage::next_block(shared, &mut reader).await? {
            if block.header().first > up_to || written.is_empty() {
                break;
            }
            let block = shared.decode(&block)?;
            let news = block.transactions.iter().enumerate();
            for (at, _) in news.filter(|(_, txn)| txn.lsn > after && txn.lsn <= up_to) {
                for change in block.changes_of(at) {
                    take_away(&*directory, &change, by, &mut written, &mut gone);
                }
            }
            tokio::task::consume_budget().await;
        }
    }
    Ok(gone)
}

/// Whether a commit of this node that may be void has replaced a row, or its values in these columns.
pub(super) async fn is_in_doubt(shared: &Shared, row: RowId, columns: &[ColumnId]) -> Result<bool, Error> {
    let (log, standing, directory) = (shared.logs.own()?, shared.standing(), shared.directory());
    let mut reader = log.read_after(standing.min(log.end()).max(log.begin()))?;
    while let Some(block) = damage::next_block(shared, &mut reader).await? {
        let block = shared.decode(&block)?;
        let open = block
            .transactions
            .iter()
            .enumerate()
            .filter(|(_, txn)| txn.term.is_some() && txn.lsn > standing);
        let mut changes = open.flat_map(|(at, _)| block.changes_of(at));
        if changes.any(|change| replaces(&*directory, &change, row, columns)) {
            return Ok(true);
        }
    }
    Ok(false)
}
