use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use synapse_engine_change::Value;
use synapse_engine_identity::{ColumnId, ColumnSet, Origin, RowId, Stamp, TableId, TxnId};
use synapse_wal_types::Lsn;

use crate::builder::{Conflict, PolicySet};
use crate::{Added, Table};

/// Lists each dropout once, and adds the rows that were moved from the key of one. That key may have held another row than
/// at the origin, so the move may have taken the wrong values along.
pub fn complete_dropouts(dropouts: &mut Vec<RowId>, moves: impl IntoIterator<Item = (RowId, RowId)>) {
    let mut listed = HashSet::new();
    dropouts.retain(|row| listed.insert(*row));
    for (from, to) in moves {
        if listed.contains(&from) && listed.insert(to) {
            dropouts.push(to);
        }
    }
}

/// Consecutive transactions of one origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The origin of the transactions.
    pub origin: Origin,
    /// The commit position of the first one.
    pub first: Lsn,
    /// The commit position of the last one.
    pub last: Lsn,
}

impl Span {
    /// Whether `txn` is one of these transactions.
    #[must_use]
    pub fn contains(self, txn: TxnId) -> bool {
        txn.origin == self.origin && self.first <= txn.lsn && txn.lsn <= self.last
    }
}

/// A row's values by local column; `Unchanged` where nothing is known.
pub type Row<'a> = Vec<Value<'a>>;

/// Puts the values that `newer` has in place of those of `row`.
pub(crate) fn overlay<'a>(row: &mut Row<'a>, newer: &Row<'a>) {
    for (was, is) in row.iter_mut().zip(newer) {
        if *is != Value::Unchanged {
            *was = *is;
        }
    }
}

/// The columns in which `row` has a value.
pub(crate) fn present(row: &Row<'_>) -> Vec<ColumnId> {
    let values = (0..=u16::MAX).map(ColumnId).zip(row);
    let present = values.filter(|(_, value)| **value != Value::Unchanged);
    present.map(|(id, _)| id).collect()
}

/// Rows of one step. Every row has a value for each of `columns`.
#[derive(Clone, Debug, PartialEq)]
pub struct Rows<'a> {
    /// Their table.
    pub table: Arc<Table>,
    /// The columns written, ascending; for a delete the key.
    pub columns: Vec<ColumnId>,
    /// Counters that an update changes. Their values in `rows` are right only if the row still has the counter values
    /// that [`Batch::found`] returns.
    pub counters: Vec<ColumnId>,
    /// The rows, without duplicates.
    pub rows: Vec<(RowId, Row<'a>)>,
}

/// A change of a table without a key, which cannot be moved before or after another.
#[derive(Clone, Debug, PartialEq)]
pub enum KeylessStep<'a> {
    /// Exactly one row equal to `old` takes the values of `new`.
    Update {
        /// The old row.
        old: Row<'a>,
        /// The new row.
        new: Row<'a>,
    },
    /// Exactly one row equal to `old` is deleted.
    Delete {
        /// The old row.
        old: Row<'a>,
    },
}

/// A table to truncate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TruncateTable {
    /// The table.
    pub table: Arc<Table>,
    /// Rows that stay, because their writer did not see the TRUNCATE, or came after it.
    pub survivors: Vec<RowId>,
    /// Rows over which the TRUNCATE is in conflict with other writes, in order.
    pub met: Vec<RowId>,
}

/// One statement, or one for every few thousand rows. Steps run in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Step<'a> {
    /// Delete by key, guarded.
    Delete(Rows<'a>),
    /// Update by key, guarded: the columns that are no key are set.
    Update(Rows<'a>),
    /// Insert. Rows that exist already drop out.
    Insert(Rows<'a>),
    /// Insert into a table without a key: always succeeds.
    InsertKeyless {
        /// The table.
        table: Arc<Table>,
        /// The columns written.
        columns: Vec<ColumnId>,
        /// The rows.
        rows: Vec<Row<'a>>,
    },
    /// A key change that leaves TOAST values behind: update by the old key, guarded.
    Move {
        /// The table.
        table: Arc<Table>,
        /// The row under its old key, with the key's values.
        from: (RowId, Row<'a>),
        /// The row under its new key, with all values that the stream carries.
        to: (RowId, Row<'a>),
    },
    /// A change of a table without a key.
    Keyless {
        /// The table.
        table: Arc<Table>,
        /// The change.
        step: KeylessStep<'a>,
    },
    /// TRUNCATE, in one statement where nothing survives.
    Truncate {
        /// The tables.
        tables: Vec<TruncateTable>,
        /// Whether their sequences start anew.
        restart_identity: bool,
    },
}

/// What one transaction of the applier does before its exact path.
#[derive(Clone, Debug, Default)]
pub struct Batch<'a> {
    /// In order.
    pub steps: Vec<Step<'a>>,
    /// Rows that go straight to the exact path. Rows that come back because of a TRUNCATE may be missing from
    /// [`Self::rows`]. They are added, with the values that their writers left, before the batch is executed.
    pub contested: Vec<RowId>,
    /// Every row that the batch touches in tables with a key, with the net values of the batch. Key columns are always
    /// there.
    pub rows: HashMap<RowId, (Arc<Table>, Row<'a>)>,
    /// How the batch's transactions changed counters: by row, in order.
    pub added: HashMap<RowId, Vec<(ColumnId, Added<'a>)>>,
    /// Old rows of the batch's UPDATEs, where the stream carries them. If a row has several, it is the last one.
    pub old: HashMap<RowId, Row<'a>>,
    /// Rows that a key change brought without all of their values, each with the stamp of the last such transaction.
    pub left_behind: HashMap<RowId, Stamp>,
    /// The keys that these rows had before, each with the stamp of the transaction that changed it.
    pub old_keys: HashMap<RowId, Vec<(RowId, Stamp)>>,
    /// The row whose values a daemon has resent, with the stamp of that transaction. The batch has no other.
    pub resent: Option<(RowId, Stamp)>,
    /// Columns of a table that did not exist at the batch's origin. A row that comes without them gets their defaults.
    pub lacking: HashMap<TableId, ColumnSet>,
    /// Policies that the batch sets.
    pub policies: Vec<PolicySet>,
    /// The conflicts that the kernel found.
    pub conflicts: Vec<Conflict>,
    /// Changes before merging.
    pub changes: usize,
}

impl<'a> Batch<'a> {
    /// Notes a key change that does not carry all values.
    pub fn note_left_behind(&mut self, (from, to): (RowId, RowId), stamp: &Stamp) {
        let mut old_keys = self.old_keys.remove(&from).unwrap_or_default();
        old_keys.push((from, stamp.clone()));
        self.old_keys.insert(to, old_keys);
        self.left_behind.insert(to, stamp.clone());
    }

    /// The tables that its TRUNCATEs empty.
    pub fn truncated(&self) -> impl Iterator<Item = &TruncateTable> {
        let tables = self.steps.iter().filter_map(|step| {
            let Step::Truncate { tables, .. } = step else {
                return None;
            };
            Some(tables)
        });
        tables.flatten()
    }

    /// The old and the new key of each [`Step::Move`], in the order of the steps.
    pub fn moves(&self) -> impl Iterator<Item = (RowId, RowId)> {
        self.steps.iter().filter_map(|step| {
            let Step::Move { from, to, .. } = step else { return None };
            Some((from.0, to.0))
        })
    }

    /// The counters that the batch changes in a row, with the values that its first UPDATE found. The origin may have
    /// found other values than this node has, although both had seen the same transactions: it may have applied a batch
    /// whose re-check came later. Therefore only what the update *added* counts, and the exact path adds that.
    #[must_use]
    pub fn found(&self, row: RowId) -> Row<'a> {
        let mut found = Row::new();
        for (column, added) in self.added.get(&row).into_iter().flatten().rev() {
            let at = usize::from(column.0);
            found.resize(found.len().max(at + 1), Value::Unchanged);
            found[at] = added.old;
        }
        found
    }

    /// Those of `rows` that the batch knows, without duplicates, grouped by table.
    pub fn by_table(&self, rows: impl IntoIterator<Item = RowId>) -> Vec<(&Arc<Table>, Vec<RowId>)> {
        let mut rows: Vec<RowId> = rows.into_iter().collect();
        rows.sort_unstable();
        rows.dedup();
        let tables = rows.chunk_by(|a, b| a.table == b.table).map(|rows| {
            let known: Vec<RowId> = rows.iter().filter(|row| self.rows.contains_key(row)).copied().collect();
            let (table, _) = self.rows.get(known.first()?)?;
            Some((table, known))
        });
        tables.flatten().collect()
    }
}
