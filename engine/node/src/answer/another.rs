//! Checks whether the rows that now have some keys are those that a peer asks about.

use std::collections::BTreeSet;
use std::sync::Mutex;

use synapse_engine_change::Change;
use synapse_engine_identity::{RowId, VersionVector};
use synapse_engine_local::damage;
use synapse_engine_local::error::Error;
use synapse_engine_local::shared::Shared;
use synapse_engine_local::stream::{NodeKernel, lock};
use synapse_engine_plan::{Mapping, Tables, rows_of};

/// Those of `rows` that were removed from their key by a transaction that is applied here and that the peer has not `seen`.
/// What this node's capture has read counts as applied.
pub(super) async fn taken_away(
    shared: &Shared,
    kernel: &Mutex<NodeKernel>,
    rows: &[RowId],
    seen: &VersionVector,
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
                    take_away(&*directory, &change, &mut written, &mut gone);
                }
            }
            tokio::task::consume_budget().await;
        }
    }
    Ok(gone)
}

/// Moves the rows that a change removes from their key. All of `rows` are of one table.
fn take_away(tables: &impl Tables, change: &Change<'_>, rows: &mut BTreeSet<RowId>, gone: &mut BTreeSet<RowId>) {
    let wanted = rows.first().map(|row| row.table);
    let Some(table) = tables.find(change.relation()).filter(|table| Some(table.id) == wanted) else {
        return;
    };
    let Ok(mapping) = Mapping::of_applied(change.relation(), &table) else {
        return;
    };
    match (rows_of(&mapping, change), change) {
        (_, Change::Truncate { .. }) => gone.append(rows),
        ([from, _], Change::Delete { .. }) | ([from, Some(_)], Change::Update { .. }) => {
            gone.extend(from.and_then(|from| rows.take(&from)));
        }
        (_, Change::Insert { .. } | Change::Update { .. }) => {}
    }
}
