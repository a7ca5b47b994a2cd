//! What a transaction did to one row, read back from its blocks.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use synapse_engine_change::{Block, Change, Old, Relation, Value};
use synapse_engine_identity::RowId;

use crate::batch::overlay;
use crate::{Added, Mapping, Row, Tables, row_id, rows_of};

/// The rows that a transaction writes, each with the number of the change in its block.
///
/// # Errors
/// When a local table has other key columns than the block's.
pub fn places_of(tables: &impl Tables, block: &Block, at: usize) -> Result<Vec<(RowId, usize)>, crate::Error> {
    let mut mappings: HashMap<*const Relation, Option<Mapping>> = HashMap::new();
    let mut places = Vec::new();
    for number in block.transactions[at].changes.clone() {
        let change = block.changes.get(number);
        let relation = change.relation();
        let mapping = match mappings.entry(Arc::as_ptr(relation)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(open) => {
                let table = tables.find(relation);
                open.insert(table.map(|table| Mapping::of_applied(relation, &table)).transpose()?)
            }
        };
        let rows = mapping
            .as_ref()
            .map_or([None, None], |mapping| rows_of(mapping, &change));
        places.extend(rows.into_iter().flatten().map(|row| (row, number)));
    }
    Ok(places)
}

/// The values that a change brings to `row`: only the key's where it deletes the row. What a DELETE carries besides the
/// key was not written by it, and mostly is not even true.
#[must_use]
pub fn values_brought<'a>(mapping: &Mapping, change: &Change<'a>, row: RowId) -> Option<Row<'a>> {
    match *change {
        Change::Insert { new, .. } if row_id(mapping, new) == row => Some(mapping.row(new)),
        Change::Update { old, new, .. } if row_id(mapping, new) == row => Some(mapping.whole(old, new)),
        Change::Update { old: Some(old), .. } | Change::Delete { old, .. } if row_id(mapping, old.tuple()) == row => {
            Some(mapping.key_row(old.tuple()))
        }
        Change::Insert { .. } | Change::Update { .. } | Change::Delete { .. } | Change::Truncate { .. } => None,
    }
}

/// What a transaction did to one row.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Written<'a> {
    /// The last value that it wrote to each local column; `Unchanged` where it wrote none.
    pub values: Option<Row<'a>>,
    /// The row as its first UPDATE or DELETE found it, where old rows are sent whole.
    pub found: Option<Row<'a>>,
    /// The row as its last DELETE found it, where old rows are sent whole.
    pub deleted: Option<Row<'a>>,
    /// The old and the new row of each UPDATE, where old rows are sent whole.
    pub updates: Vec<(Row<'a>, Row<'a>)>,
}

impl<'a> Written<'a> {
    /// Adds what the transaction at `at` of `block` did to `row`. A large transaction is spread over several blocks,
    /// which must be added in order.
    ///
    /// # Errors
    /// When the local table has other key columns than the block's.
    pub fn take(&mut self, tables: &impl Tables, block: &'a Block, at: usize, row: RowId) -> Result<(), crate::Error> {
        for change in block.changes_of(at) {
            self.take_change(tables, change, row)?;
        }
        Ok(())
    }

    /// Adds what one change did to `row`, if anything. Changes must be added in order.
    ///
    /// # Errors
    /// As [`Self::take`].
    pub fn take_change(&mut self, tables: &impl Tables, change: Change<'a>, row: RowId) -> Result<(), crate::Error> {
        let Some(table) = tables.find(change.relation()).filter(|table| table.id == row.table) else {
            return Ok(());
        };
        let mapping = Mapping::of_applied(change.relation(), &table)?;
        let (is_old, is_new) = match rows_of(&mapping, &change) {
            [Some(old), Some(new)] => (old == row, new == row),
            [Some(only), None] => (only == row, only == row),
            [None, _] => (false, false),
        };
        match change {
            Change::Insert { new, .. } if is_new => self.bring(mapping.row(new)),
            Change::Update { old, new, .. } if is_new => {
                self.bring(mapping.whole(old, new));
                if let (true, Some(Old::Full(was))) = (is_old, old) {
                    let was = mapping.row(was);
                    self.updates.push((was.clone(), mapping.whole(old, new)));
                    self.found.get_or_insert(was);
                }
            }
            Change::Update { old: Some(old), .. } | Change::Delete { old, .. } if is_old => {
                self.deleted = match old {
                    Old::Full(was) => Some(mapping.row(was)),
                    Old::Key(_) => None,
                };
                if let Some(was) = &self.deleted {
                    self.found.get_or_insert_with(|| was.clone());
                }
            }
            Change::Insert { .. } | Change::Update { .. } | Change::Delete { .. } | Change::Truncate { .. } => {}
        }
        Ok(())
    }

    /// The last value that it wrote to a column.
    #[must_use]
    pub fn value(&self, column: usize) -> Option<Value<'a>> {
        let value = *self.values.as_ref()?.get(column)?;
        (value != Value::Unchanged).then_some(value)
    }

    /// How its UPDATEs changed a column.
    pub fn added(&self, column: usize) -> impl Iterator<Item = Added<'a>> + '_ {
        self.updates.iter().map(move |(old, new)| Added {
            old: old[column],
            new: new[column],
            planned: false,
        })
    }

    /// The column's value in the row that it deleted; if it deleted none, the value after its last UPDATE.
    #[must_use]
    pub fn left(&self, column: usize) -> Option<Value<'a>> {
        let deleted = self.deleted.as_ref().map(|old| old[column]);
        deleted.or_else(|| self.updates.last().map(|(_, new)| new[column]))
    }

    fn bring(&mut self, values: Row<'a>) {
        let known = self.values.get_or_insert_with(|| vec![Value::Unchanged; values.len()]);
        overlay(known, &values);
    }
}

#[cfg(test)]
mod tests;
