//! Queries about the register of a single row.

use std::sync::Arc;

use synapse_engine_identity::{ColumnSet, RowId, TxnId};
use synapse_wal_types::Lsn;

use super::{Overflow, Registers};
use crate::exclusion::LastWrite;
use crate::register::{Author, Carried, Target};
use crate::rules::Rules;

/// The parts from which the counters of a row are computed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counted {
    /// The unstable transactions that added to them, each with the columns for which its addition counts.
    pub adding: Vec<(TxnId, ColumnSet)>,
    /// The transactions that tell the last counter values of a row that does not exist here: a delete, which found the
    /// row, or the write that brings it back. The first of them that has such values counts.
    pub before: Vec<TxnId>,
}

impl<O: Overflow> Registers<O> {
    /// The rules that decide `row`, as far as its writes are known.
    pub fn rules(&mut self, row: RowId) -> Arc<Rules> {
        self.read(row, |all, register| Arc::clone(register.rules(&all.book(row.table))))
    }

    /// What `row` should be.
    pub fn target(&mut self, row: RowId) -> Target {
        self.read(row, |all, register| register.target(&all.book(row.table), None))
    }

    /// The transactions that won columns of `row`, each with these columns, whether the row exists or not. What they
    /// wrote is what the row would have if it came back.
    pub fn winners(&mut self, row: RowId) -> Vec<(TxnId, Carried)> {
        self.read(row, |all, register| register.winners(&all.book(row.table), None))
            .into_iter()
            .map(|(author, carried)| (self.txn(author), carried))
            .collect()
    }

    /// The transaction that decides whether `row` exists.
    pub fn decisive(&mut self, row: RowId) -> Option<TxnId> {
        let decisive = self.read(row, |all, register| register.decisive(&all.book(row.table), None));
        decisive.map(|author| self.txn(author))
    }

    /// Columns of `row` that a custom function computes from the rows that several transactions left. Each set of
    /// columns comes with those transactions, in the order of their time.
    pub fn folds(&mut self, row: RowId) -> Vec<(Vec<TxnId>, Carried)> {
        let folds = self.read(row, |all, register| register.folds(&all.book(row.table), None));
        let named = |members: smallvec::SmallVec<Author, 4>| members.into_iter().map(|a| self.txn(a)).collect();
        folds
            .into_iter()
            .map(|(members, columns)| (named(members), columns))
            .collect()
    }

    /// The parts from which the counters of `row` are computed.
    pub fn counted(&mut self, row: RowId) -> Counted {
        self.read(row, |all, register| {
            let book = all.book(row.table);
            let adding = register.adding(&book, None).into_iter();
            Counted {
                adding: adding.map(|(author, columns)| (all.txn(author), columns)).collect(),
                before: register.before(&book).into_iter().map(|a| all.txn(a)).collect(),
            }
        })
    }

    /// Whether the stored `row` may lack values that other writes won.
    pub fn may_return(&mut self, row: RowId) -> bool {
        self.read(row, |all, register| register.may_return(&all.book(row.table)))
    }

    /// Two transactions that wrote `row` and between which an operator has to decide. The one that was noted later
    /// comes first.
    pub fn undecided(&mut self, row: RowId) -> Option<(TxnId, TxnId)> {
        let undecided = self.read(row, |all, register| register.undecided(&all.book(row.table)));
        undecided.map(|(later, earlier)| (self.txn(later), self.txn(earlier)))
    }

    /// The transactions whose writes of `row` are known, the latest first.
    pub fn known(&mut self, row: RowId) -> Vec<TxnId> {
        let mut authors: Vec<Author> = self.read(row, |_, register| register.authors().collect());
        authors.sort_unstable_by_key(|a| std::cmp::Reverse((a.hlc, self.origin(a.origin), a.lsn)));
        authors.into_iter().map(|author| self.txn(author)).collect()
    }

    /// Whether a write of this node says that `row` exists and no other known write has seen it.
    pub(crate) fn lives_by_me(&mut self, row: RowId) -> bool {
        self.read(row, |all, register| register.lives_by(all.me))
    }

    /// When `row` was last written, as far as its register knows, and by which transaction.
    pub(crate) fn last_written(&mut self, row: RowId) -> Option<(LastWrite, TxnId)> {
        let last = self.read(row, |all, register| {
            register.authors().max_by_key(|a| (a.hlc, all.origin(a.origin)))
        })?;
        let (hlc, origin) = (last.hlc, self.origin(last.origin));
        Some((LastWrite { hlc, origin }, self.txn(last)))
    }

    /// This node's own transactions in (`after`, `up_to`] that wrote `row`.
    pub(crate) fn own_writes(&mut self, row: RowId, after: Lsn, up_to: Lsn) -> Vec<Lsn> {
        self.read(row, |all, register| {
            let own = register.authors().filter(|a| a.origin == all.me);
            own.map(|a| a.lsn).filter(|lsn| after < *lsn && *lsn <= up_to).collect()
        })
    }

    /// Whether this node's own transactions in (`after`, `up_to`] wrote `row`, or may have. A later write can have
    /// replaced everything that they left in the register.
    pub fn written_here(&mut self, row: RowId, after: Lsn, up_to: Lsn) -> bool {
        self.read(row, |all, register| register.written_by(all.me, after, up_to))
    }
}
