//! What the exact path writes: the target of a locked row, expressed in values.

use std::sync::Arc;

use synapse_engine_change::Value;
use synapse_engine_identity::{ColumnId, ColumnSet, RowId, Stamp, TxnId};
use synapse_engine_replication::{Carried, Counted, Overflow, Registers, Target};

use crate::{Batch, ComputedValues, Counters, Error, Row, Span, Table, Undecided};

/// A locked row and its target.
#[derive(Clone, Debug, PartialEq)]
pub struct Exact<'a> {
    /// The row.
    pub row: RowId,
    /// Its table.
    pub table: Arc<Table>,
    /// The values that the batch brought. Key columns are always there.
    pub values: Row<'a>,
    /// The target.
    pub write: ExactWrite,
    /// Whether columns that other transactions won are written even if the row exists: it may no longer have their
    /// values.
    pub every: bool,
    /// Columns whose values may differ between nodes: a key change left them behind and met another write. Each node
    /// that has the row sends them, in a transaction of its own.
    pub unsent: Vec<ColumnId>,
    /// Values that are computed from several writes, before the row is written.
    pub made: ComputedValues,
}

/// The target of a locked row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExactWrite {
    /// It stays as it is.
    Nothing,
    /// It is deleted, if it exists.
    Delete,
    /// If it exists, these columns get the values that a daemon has resent.
    Resent(Vec<ColumnId>),
    /// It exists, with these values.
    Live {
        /// Columns that this batch won: their values are in [`Exact::values`].
        won: Vec<ColumnId>,
        /// Columns that other transactions won. If the row exists, it has their values; otherwise they are read from
        /// the journal.
        others: Vec<(TxnId, Vec<ColumnId>)>,
        /// Columns that no known write carries. If the row exists, it has their values; otherwise this node does not
        /// have them.
        unknown: Vec<ColumnId>,
        /// Columns that no write carries because a key change of this batch brought the row. What the present row has
        /// in them belongs to another row.
        left_behind: Vec<ColumnId>,
    },
}

impl ExactWrite {
    /// Whether it leaves an absent row alone. Then it matters that the row is not merely invisible yet.
    #[must_use]
    pub const fn needs_row(&self) -> bool {
        matches!(self, ExactWrite::Delete | ExactWrite::Resent(_))
    }
}

impl<'a> Exact<'a> {
    /// Asks the registers what `row` should be. The batch consists of the transactions in `span`. `None`: the batch
    /// does not know the row.
    ///
    /// # Errors
    /// [`Error::Undecided`] when an operator has to decide.
    pub fn of<O: Overflow>(
        registers: &mut Registers<O>,
        batch: &Batch<'a>,
        span: Span,
        row: RowId,
    ) -> Result<Option<Exact<'a>>, Error> {
        let Some((table, values)) = batch.rows.get(&row) else {
            return Ok(None);
        };
        registers.widen(table.id, table.width());
        if let Some((_, stamp)) = batch.resent.as_ref().filter(|(resent, _)| *resent == row) {
            return Ok(Some(Exact::resent(registers, stamp, (row, table), values)));
        }
        Undecided::check(registers, table, row)?;
        let (write, made) = match registers.target(row) {
            Target::Untouched => (ExactWrite::Nothing, ComputedValues::default()),
            Target::Dead => (ExactWrite::Delete, ComputedValues::default()),
            Target::Live(winners) => {
                let winners = winners.into_iter().map(|(author, carried)| {
                    let (origin, lsn) = (registers.origin(author.origin), author.lsn);
                    (TxnId { origin, lsn }, carried)
                });
                let winners: Vec<_> = winners.collect();
                let made = made(registers, table, row, &winners);
                // The row came by the key change if it exists because of that transaction, or of a later one from the
                // same origin. On the node that made the key change, the row has its values.
                let lives_by = registers.decisive(row).filter(|by| by.origin != registers.me());
                let came = batch.left_behind.get(&row).is_some_and(|stamp| {
                    lives_by.is_some_and(|by| by.origin == stamp.txn.origin && by.lsn >= stamp.txn.lsn)
                });
                let lacking = batch.lacking.get(&table.id);
                (live(table, values, span, &winners, (came, lacking)), made)
            }
        };
        let old_keys = batch.old_keys.get(&row).into_iter().flatten();
        let new_key = batch.left_behind.get(&row).map(|stamp| (row, stamp));
        let mut keys = old_keys.map(|(old, stamp)| (*old, stamp)).chain(new_key);
        let is_met = keys.any(|(key, stamp)| registers.met_other_origins(stamp, key).is_some());
        let unsent = match &write {
            ExactWrite::Live {
                others,
                unknown,
                left_behind,
                ..
            } if is_met => {
                // The key change's node may move the row on before it has taken another write's value.
                let taken = others.iter().flat_map(|(_, columns)| columns);
                let taken = taken.filter(|id| values[usize::from(id.0)] == Value::Unchanged);
                unknown.iter().chain(left_behind).chain(taken).copied().collect()
            }
            ExactWrite::Live { .. } | ExactWrite::Nothing | ExactWrite::Delete | ExactWrite::Resent(_) => Vec::new(),
        };
        Ok(Some(Exact {
            row,
            table: Arc::clone(table),
            values: values.clone(),
            write,
            every: registers.may_return(row) || batch.left_behind.contains_key(&row),
            unsent,
            made,
        }))
    }

    /// The law **no write of the daemon's own wins**. Resent values yield to any write that their sender had not seen, and
    /// fill only columns that no write carries. Otherwise their row exists, also where it went for lack of these values.
    fn resent<O: Overflow>(
        registers: &mut Registers<O>,
        stamp: &Stamp,
        (row, table): (RowId, &Arc<Table>),
        values: &Row<'a>,
    ) -> Exact<'a> {
        let winners = registers.winners(row);
        let carried = winners.iter().fold(Carried::NONE, |all, (_, carried)| all.or(carried));
        let (mut won, unknown): (Vec<_>, Vec<_>) = columns_in(table, &carried.complement())
            .into_iter()
            .partition(|id| values[usize::from(id.0)] != Value::Unchanged);
        won.retain(|id| !table.key.contains(id));
        let is_computed = !registers.rules(row).counters.is_empty() || !registers.folds(row).is_empty();
        let write = match (registers.met(stamp, row), registers.target(row)) {
            (Some(_), Target::Dead) => ExactWrite::Delete,
            (Some(_), _) => ExactWrite::Nothing,
            (None, _) if won.is_empty() => ExactWrite::Nothing,
            // The sender saw this delete and has the row, so the write that overruled it has been forgotten here.
            (None, Target::Dead) => ExactWrite::Resent(won),
            (None, _) if is_computed => ExactWrite::Resent(won),
            (None, _) => ExactWrite::Live {
                won,
                others: winners
                    .iter()
                    .map(|(txn, carried)| (*txn, columns_in(table, carried)))
                    .collect(),
                unknown,
                left_behind: Vec::new(),
            },
        };
        Exact {
            row,
            table: Arc::clone(table),
            values: values.clone(),
            write,
            every: false,
            unsent: Vec::new(),
            made: ComputedValues::default(),
        }
    }

    /// For a row whose missing values no node has any more: it was deleted where it came from, and that delete is on
    /// its way. If a row is `there` under its key and was to be replaced by it, that one is deleted too. Returns
    /// whether one is.
    pub fn goes_too(&mut self, there: bool) -> bool {
        let replaces = matches!(&self.write, ExactWrite::Live { left_behind, .. } if !left_behind.is_empty());
        if there && replaces {
            self.write = ExactWrite::Delete;
        }
        there && replaces
    }

    /// Takes a computed value: the column counts as won.
    pub fn give(&mut self, column: ColumnId, value: Value<'a>) {
        let ExactWrite::Live {
            won,
            others,
            unknown,
            left_behind,
        } = &mut self.write
        else {
            return;
        };
        self.values[usize::from(column.0)] = value;
        unknown.retain(|id| *id != column);
        left_behind.retain(|id| *id != column);
        others
            .iter_mut()
            .for_each(|(_, theirs)| theirs.retain(|id| *id != column));
        others.retain(|(_, theirs)| !theirs.is_empty());
        if !won.contains(&column) {
            won.push(column);
        }
    }
}

/// The target of a row that exists. `came` says whether a key change of the batch brought it without all of its values;
/// `lacking` has the columns that did not exist at its origin.
fn live(
    table: &Table,
    values: &Row<'_>,
    span: Span,
    winners: &[(TxnId, Carried)],
    (came, lacking): (bool, Option<&ColumnSet>),
) -> ExactWrite {
    let mut open = Carried::ALL;
    let (mut won, mut others) = (Vec::new(), Vec::new());
    for (txn, carried) in winners {
        let columns = columns_in(table, carried);
        open = open.and(&carried.complement());
        if span.contains(*txn) {
            let (here, before): (Vec<_>, Vec<_>) = columns
                .into_iter()
                .partition(|c| values[usize::from(c.0)] != Value::Unchanged);
            won.extend(here);
            if !before.is_empty() {
                others.push((*txn, before));
            }
        } else {
            others.push((*txn, columns));
        }
    }
    let mut open = columns_in(table, &open);
    open.retain(|column| lacking.is_none_or(|lacking| !lacking.contains(*column)));
    let (unknown, left_behind) = match came {
        true => (Vec::new(), open),
        false => (open, Vec::new()),
    };
    ExactWrite::Live {
        won,
        others,
        unknown,
        left_behind,
    }
}

fn made<O: Overflow>(
    registers: &mut Registers<O>,
    table: &Table,
    row: RowId,
    winners: &[(TxnId, Carried)],
) -> ComputedValues {
    let folds = registers.folds(row).into_iter();
    let folds: Vec<(Vec<TxnId>, Vec<ColumnId>)> = folds
        .map(|(members, columns)| (members, columns_in(table, &columns)))
        .collect();
    let Counted { adding, before } = registers.counted(row);
    let columns = adding
        .iter()
        .fold(ColumnSet::new(), |all, (_, columns)| all.union(columns));
    let (mut written, mut folded, mut present) = (Vec::new(), Vec::new(), Vec::new());
    for column in columns.iter().filter(|id| is_writable(table, *id)) {
        let winner = winners.iter().find(|(_, carried)| carried.contains(column));
        let fold = folds.iter().find(|(_, columns)| columns.contains(&column));
        match (winner, fold) {
            (Some((txn, _)), _) => written.push((column, *txn)),
            (None, Some((members, _))) => folded.push((column, members.clone())),
            (None, None) => present.push(column),
        }
    }
    let counters = Counters {
        written,
        folded,
        present,
        before,
        added: adding,
    };
    ComputedValues {
        counters: (!columns.is_empty()).then_some(counters),
        folds,
    }
}

/// A policy may name a column that no longer exists.
fn is_writable(table: &Table, column: ColumnId) -> bool {
    table.columns.get(usize::from(column.0)).is_some_and(|c| c.writable)
}

fn columns_in(table: &Table, carried: &Carried) -> Vec<ColumnId> {
    let all = (0..=u16::MAX).map(ColumnId).take(table.columns.len());
    all.filter(|c| table.at(*c).writable && carried.contains(*c)).collect()
}
