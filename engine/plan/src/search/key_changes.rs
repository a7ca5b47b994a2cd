//! Follows rows through the key changes of one transaction.

use std::collections::HashMap;

use synapse_engine_change::{Change, Value};
use synapse_engine_identity::{ColumnId, RowId};

use crate::batch::overlay;
use crate::{Error, Mapping, Row, Tables, Text, rows_of};

/// A row as a transaction found it, and what the transaction has written to it since.
#[derive(Clone, Debug, PartialEq)]
pub struct Before<'a> {
    /// The row under its first key.
    pub row: RowId,
    /// The values of that key.
    pub key: Row<'a>,
    written: Row<'a>,
}

impl Before<'_> {
    /// Those of `columns` that the transaction has left alone.
    #[must_use]
    pub fn untouched(&self, columns: &[ColumnId]) -> Vec<ColumnId> {
        let is_untouched = |id: &ColumnId| self.written[usize::from(id.0)] == Value::Unchanged;
        columns.iter().copied().filter(is_untouched).collect()
    }

    /// The values of `columns` after the transaction. `found` has those of the untouched ones, in order.
    #[must_use]
    pub fn after(&self, columns: &[ColumnId], found: Vec<Text>) -> Vec<Text> {
        let mut found = found.into_iter();
        let text = |id: &ColumnId| match self.written[usize::from(id.0)] {
            Value::Text(text) | Value::Binary(text) => Some(text.to_vec()),
            Value::Null => None,
            Value::Unchanged => found.next().flatten(),
        };
        columns.iter().map(text).collect()
    }
}

/// The rows that a transaction has written so far, by their present keys.
#[derive(Debug, Default)]
pub struct KeyChanges<'a>(HashMap<RowId, Before<'a>>);

impl<'a> KeyChanges<'a> {
    /// Takes the next change.
    ///
    /// # Errors
    /// When the local table has other key columns than the change's.
    pub fn take(&mut self, tables: &impl Tables, change: Change<'a>) -> Result<(), Error> {
        let Some(table) = tables.find(change.relation()) else {
            return Ok(());
        };
        let mapping = Mapping::of_applied(change.relation(), &table)?;
        let [Some(row), moved] = rows_of(&mapping, &change) else {
            if let Change::Truncate { .. } = change {
                self.0.retain(|row, _| row.table != table.id);
            }
            return Ok(());
        };
        let known = self.0.remove(&row);
        let (old, new) = match change {
            Change::Insert { new, .. } => (None, new),
            Change::Update { old, new, .. } => (old, new),
            Change::Delete { .. } | Change::Truncate { .. } => return Ok(()),
        };
        let mut before = known.unwrap_or_else(|| Before {
            row,
            key: mapping.key_row(old.map_or(new, |old| old.tuple())),
            written: vec![Value::Unchanged; table.columns.len()],
        });
        overlay(&mut before.written, &mapping.whole(old, new));
        self.0.insert(moved.unwrap_or(row), before);
        Ok(())
    }

    /// What the row with this key was. `None` if the transaction has not left a row there.
    #[must_use]
    pub fn before(&self, row: RowId) -> Option<&Before<'a>> {
        self.0.get(&row)
    }
}
