//! The target of a locked row, once the values that the batch lacks are known.

use std::collections::HashMap;

use synapse_engine_change::Value;
use synapse_engine_identity::{ColumnId, RowId, TxnId};

use crate::{Exact, ExactWrite, Row};

/// Values that are not in the batch: read from journals, or fetched from another node.
#[derive(Clone, Debug, Default)]
pub struct Values<'a> {
    /// The values that a transaction wrote to a row. A column that is `Unchanged` does not exist at its origin.
    pub authors: HashMap<(TxnId, RowId), Row<'a>>,
    /// The values of a row in columns that no known transaction carries.
    pub filled: HashMap<RowId, Row<'a>>,
}

/// What is missing for one row that must be written whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingValues {
    /// The row.
    pub row: RowId,
    /// Columns whose values are in these transactions, and were not given.
    pub authors: Vec<(TxnId, Vec<ColumnId>)>,
    /// Columns that no known transaction carries, and that were not given: only another node has them, or no node.
    pub unknown: Vec<ColumnId>,
}

/// Which columns are written if the row exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The columns that the batch won. The row already has what others won.
    Won,
    /// The columns of every author. This is for a re-check, whose batch may have overwritten what others won.
    EveryAuthor,
}

/// The target of a locked row.
#[derive(Clone, Debug, PartialEq)]
pub enum RowTarget<'a> {
    /// It stays as it is.
    AsItIs,
    /// It does not exist.
    Gone,
    /// It exists, with these values; `Unchanged` where the row already has the right value.
    Alive(Row<'a>),
}

impl<'a> RowTarget<'a> {
    /// The target that follows from `exact`. `there` says whether the row exists.
    ///
    /// # Errors
    /// The values that are missing.
    pub fn of(exact: &Exact<'a>, there: bool, values: &Values<'a>, scope: Scope) -> Result<Self, MissingValues> {
        let table = &exact.table;
        let (won, others, unknown, left_behind) = match &exact.write {
            ExactWrite::Nothing => return Ok(RowTarget::AsItIs),
            ExactWrite::Delete => return Ok(RowTarget::Gone),
            ExactWrite::Resent(_) if !there => return Ok(RowTarget::AsItIs),
            ExactWrite::Resent(columns) => {
                let mut row = vec![Value::Unchanged; table.columns.len()];
                take(&mut row, &exact.values, columns);
                return Ok(RowTarget::Alive(row));
            }
            ExactWrite::Live {
                won,
                others,
                unknown,
                left_behind,
            } => (won, others, unknown, left_behind),
        };
        let (whole, every) = (!there, !there || exact.every || scope == Scope::EveryAuthor);
        let mut missing = MissingValues {
            row: exact.row,
            authors: Vec::new(),
            unknown: Vec::new(),
        };
        let mut row = vec![Value::Unchanged; table.columns.len()];
        take(&mut row, &exact.values, won);
        if every {
            for (txn, columns) in others {
                match values.authors.get(&(*txn, exact.row)) {
                    Some(known) => take(&mut row, known, columns),
                    None => missing.authors.push((*txn, columns.clone())),
                }
            }
        }
        let unknown = unknown.iter().filter(|_| whole);
        let sought: Vec<ColumnId> = unknown.chain(left_behind).copied().collect();
        match values.filled.get(&exact.row) {
            Some(known) => take(&mut row, known, &sought),
            None => missing.unknown = sought,
        }
        if !missing.authors.is_empty() || !missing.unknown.is_empty() {
            return Err(missing);
        }
        Ok(RowTarget::Alive(row))
    }
}

fn take<'a>(row: &mut Row<'a>, from: &Row<'a>, columns: &[ColumnId]) {
    for column in columns {
        let at = usize::from(column.0);
        if let (Some(place), Some(value)) = (row.get_mut(at), from.get(at)) {
            *place = *value;
        }
    }
}
