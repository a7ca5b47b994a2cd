//! Checks whether the rows that now have some keys are those that a peer asks about.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use synapse_engine_change::Change;
use synapse_engine_context::damage;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::stream::{NodeKernel, lock};
use synapse_engine_identity::{ColumnId, RowId, TableId, VersionVector};
use synapse_engine_plan::{Mapping, Removal, Tables, replaces, rows_of, take_away};

/// For each table, two positions between which the journals have no change of a key. A large undo asks once for each
/// slice, and its rows were usually written again by the retry. A search of all that for each slice would take quadratic
/// time.
#[derive(Debug, Default)]
pub(crate) struct KeptKeys(Mutex<BTreeMap<TableId, [VersionVector; 2]>>);

impl KeptKeys {
    /// As [`taken_away`] by key changes. All of `rows` are of one table.
    pub(super) async fn moved(
        &self,
        shared: &Shared,
        kernel: &Mutex<NodeKernel>,
        rows: &[RowId],
        seen: &VersionVector,
    ) -> Result<BTreeSet<RowId>, Error> {
        let Some(RowId { table, .. }) = rows.iter().find(|row| is_written_since(kernel, **row, seen)) else {
            return Ok(BTreeSet::new());
        };
        let (mut searched, now, directory) = (seen.clone(), applied(shared, kernel), shared.directory());
        if let Some([from, to]) = self.0.lock().expect(UNPOISONED).get(table)
            && seen.covers_all(from)
        {
            searched.join(to);
        }
        let changes_key = |change: &Change<'_>| {
            if matches!(change, Change::Update { old: Some(_), .. })
                && let Some(found) = directory.find(change.relation()).filter(|it| it.id == *table)
                && let Ok(mapping) = Mapping::of_applied(change.relation(), &found)
            {
                return rows_of(&mapping, change)[1].is_some();
            }
            false
        };
        if any_unseen(shared, kernel, &searched, changes_key).await? {
            return taken_away(shared, kernel, rows, seen, Removal::KeyChange).await;
        }
        self.0.lock().expect(UNPOISONED).insert(*table, [seen.clone(), now]);
        Ok(BTreeSet::new())
    }
}

/// Those of `rows` that were removed from their key by a transaction that is applied here and that the peer has not `seen`.
/// What this node's capture has read counts as applied.
pub(super) async fn taken_away(
    shared: &Shared,
    kernel: &Mutex<NodeKernel>,
    rows: &[RowId],
    seen: &VersionVector,
    by: Removal,
) -> Result<BTreeSet<RowId>, Error> {
    let is_written = |row: &RowId| is_written_since(kernel, *row, seen);
    let mut written: BTreeSet<RowId> = rows.iter().copied().filter(is_written).collect();
    let (directory, mut gone) = (shared.directory(), BTreeSet::new());
    if !written.is_empty() {
        let take = |change: &Change<'_>| {
            take_away(&*directory, change, by, &mut written, &mut gone);
            written.is_empty()
        };
        any_unseen(shared, kernel, seen, take).await?;
    }
    Ok(gone)
}

/// Whether such a transaction has replaced a row, or its values in these columns.
pub(super) async fn is_replaced(
    shared: &Shared,
    kernel: &Mutex<NodeKernel>,
    (row, columns): (RowId, &[ColumnId]),
    seen: &VersionVector,
) -> Result<bool, Error> {
    if !is_written_since(kernel, row, seen) {
        return Ok(false);
    }
    let (known, end) = (lock(kernel).registers_mut().known(row), shared.logs.own()?.end());
    if known.iter().any(|txn| txn.origin == shared.me && txn.lsn > end) {
        shared.logs.note_blocked_applier();
        return Err(Error::TryAgain("its journal is full".to_owned()));
    }
    let directory = shared.directory();
    any_unseen(shared, kernel, seen, |change| {
        replaces(&*directory, change, row, columns)
    })
    .await
}

fn is_written_since(kernel: &Mutex<NodeKernel>, row: RowId, seen: &VersionVector) -> bool {
    let known = lock(kernel).registers_mut().known(row);
    known.into_iter().any(|txn| !seen.covers(txn))
}

fn applied(shared: &Shared, kernel: &Mutex<NodeKernel>) -> VersionVector {
    let kernel = lock(kernel);
    let mut applied = VersionVector::clone(kernel.stamper().applied());
    applied.advance(shared.me, kernel.stamper().state().captured);
    applied
}

/// Visits the changes that are applied here and not `seen`, until `is_last` accepts one.
async fn any_unseen(
    shared: &Shared,
    kernel: &Mutex<NodeKernel>,
    seen: &VersionVector,
    mut is_last: impl FnMut(&Change<'_>) -> bool,
) -> Result<bool, Error> {
    let applied = applied(shared, kernel);
    for (origin, up_to) in applied.iter().filter(|(origin, up_to)| *up_to > seen.get(*origin)) {
        // What is pruned, the peer has applied. So it has all of a past member, whose log is gone.
        let Some(log) = shared.logs.journal.existing(origin) else {
            continue;
        };
        let after = seen.get(origin).max(log.begin());
        let mut reader = log.read_after(after)?;
        while let Some(block) = damage::next_block(shared, &mut reader).await? {
            if block.header().first > up_to {
                break;
            }
            let block = shared.decode(&block)?;
            let news = block.transactions.iter().enumerate();
            let news = news.filter(|(_, txn)| txn.lsn > after && txn.lsn <= up_to);
            if news
                .flat_map(|(at, _)| block.changes_of(at))
                .any(|change| is_last(&change))
            {
                return Ok(true);
            }
            tokio::task::consume_budget().await;
        }
    }
    Ok(false)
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
