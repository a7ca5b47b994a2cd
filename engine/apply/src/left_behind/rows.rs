//! The rows whose values are to be sent again, and how the journals tell of them.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use synapse_engine_change::{Change, Value};
use synapse_engine_identity::{ColumnId, RowId, Stamp, TxnId};
use synapse_engine_local::shared::Shared;
use synapse_engine_local::stream::NodeKernel;
use synapse_engine_plan::{Mapping, Table, left_behind, rows_of};
use synapse_engine_session::Whole;

/// A row with columns in which nodes may have different values, and whose values are in no journal.
#[derive(Clone, Debug)]
pub(crate) struct Unsent {
    pub row: RowId,
    pub key: Whole,
    pub columns: Vec<ColumnId>,
}

impl Unsent {
    /// The row that a key change brings without all of its values.
    fn by(mapping: &Mapping, change: &Change<'_>) -> Option<Unsent> {
        let row = left_behind(mapping, change)?;
        let Change::Update { old, new, .. } = *change else {
            return None;
        };
        let values = mapping.whole(old, new);
        let columns = mapping
            .columns()
            .filter(|id| values[usize::from(id.0)] == Value::Unchanged);
        Some(Unsent {
            row,
            key: Whole::of(mapping.table().columns.len(), []).with(&mapping.key_row(new)),
            columns: columns.collect(),
        })
    }

    /// The table as it is now, and those of the columns that it still has.
    pub(super) fn now(&self, shared: &Shared) -> Option<(Arc<Table>, Vec<ColumnId>)> {
        let table = Arc::clone(shared.directory().by_id(self.row.table)?);
        let columns = self.columns.iter().copied().filter(|id| table.at(*id).writable);
        let columns: Vec<ColumnId> = columns.collect();
        (!columns.is_empty()).then_some((table, columns))
    }
}

/// Rows that wait to be sent, each once.
#[derive(Debug, Default)]
pub(super) struct Rows {
    rows: BTreeMap<RowId, Unsent>,
    /// The row that was taken last. The others have their turn before it is taken again.
    taken: Option<RowId>,
}

impl Rows {
    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(super) fn add(&mut self, mut unsent: Unsent) {
        if let Some(known) = self.rows.remove(&unsent.row) {
            unsent.columns.extend(known.columns);
            unsent.columns.sort_unstable();
            unsent.columns.dedup();
        }
        self.rows.insert(unsent.row, unsent);
    }

    pub(super) fn take(&mut self) -> Option<Unsent> {
        let after = self.taken.map_or(Bound::Unbounded, Bound::Excluded);
        let (row, _) = self.rows.range((after, Bound::Unbounded)).chain(&self.rows).next()?;
        let row = *row;
        self.taken = Some(row);
        self.rows.remove(&row)
    }

    /// A row that waits and changes its key takes its values along, so it waits under the new key too.
    pub(super) fn follow(&mut self, mapping: &Mapping, change: &Change<'_>) {
        if !self.is_empty()
            && let [Some(from), Some(_)] = rows_of(mapping, change)
            && self.rows.contains_key(&from)
            && let Some(unsent) = Unsent::by(mapping, change)
        {
            self.add(unsent);
        }
    }
}

/// Finds the key changes that another write met while the registers are rebuilt: their values may not have been sent
/// before the daemon ended. Two writes meet only if neither has seen the other.
#[derive(Debug, Default)]
pub(crate) struct Found {
    /// For each row, the last key change of each origin that brought it and that no write has met so far.
    unmet: HashMap<RowId, Vec<(TxnId, Unsent)>>,
    met: Rows,
}

impl Found {
    /// Takes the change that the kernel has just noted. It has noted none that has seen this one.
    pub(crate) fn note(&mut self, kernel: &mut NodeKernel, stamp: &Stamp, mapping: &Mapping, change: &Change<'_>) {
        if !self.unmet.is_empty() {
            for row in rows_of(mapping, change).into_iter().flatten() {
                let Some(came) = self.unmet.get_mut(&row) else { continue };
                for (_, unsent) in came.extract_if(.., |(txn, _)| !stamp.saw(*txn)) {
                    self.met.add(unsent);
                }
            }
        }
        self.met.follow(mapping, change);
        let Some(unsent) = Unsent::by(mapping, change) else {
            return;
        };
        if kernel.registers_mut().met_other_origins(stamp, unsent.row).is_some() {
            self.met.add(unsent);
        } else {
            let came = self.unmet.entry(unsent.row).or_default();
            came.retain(|(txn, _)| txn.origin != stamp.txn.origin);
            came.push((stamp.txn, unsent));
        }
    }

    /// The rows that another write met.
    pub(crate) fn met(self) -> Vec<Unsent> {
        self.met.rows.into_values().collect()
    }
}
