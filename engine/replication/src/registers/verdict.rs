//! What happens to an incoming write.

use std::sync::Arc;

use synapse_engine_identity::{RowId, Stamp, TableId, VersionVector, WriteOp};

use super::{Overflow, Registers};
use crate::conflict::{Met, Outcome, RowState};
use crate::register::{Adding, Author, Folds, Register, Target};

/// Whether a write can be applied without looking further.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It had seen every write known here. It is applied as it is, guarded against writes that are not known yet.
    Plain,
    /// It had not seen some write known here, and nothing changes: the row stays as it is.
    Lost(Met),
    /// It had not seen some write known here: the row is resolved through the exact path.
    Contested(Met),
}

/// What a row should be, and which write decides whether it exists.
#[derive(Debug)]
struct Stands {
    target: Target,
    by: Option<Author>,
    adding: Adding,
    folds: Folds,
}

impl Stands {
    fn is(&self, other: &Stands) -> bool {
        self.target == other.target && self.adding == other.adding && self.folds == other.folds
    }

    fn is_made(&self) -> bool {
        !self.adding.is_empty() || !self.folds.is_empty()
    }
}

impl<O: Overflow> Registers<O> {
    /// Notes an incoming write, and returns what happens to it.
    pub fn decide(&mut self, stamp: &Stamp, row: RowId, op: &WriteOp) -> Verdict {
        let author = self.author(stamp);
        let (op, adds) = self.noted(stamp, row.table, op);
        let mut register = self.take(row);
        self.keep_without(row, &register);
        let verdict = if register.contested(author, self.saw(stamp)) {
            let before = self.stands(&register, row.table, Some(author));
            register.observe(author, (&op, adds), self.saw(stamp));
            let met = self.met_by(&register, row.table, author, &before);
            match met.outcome {
                Outcome::Local => Verdict::Lost(met),
                Outcome::Remote | Outcome::Both => Verdict::Contested(met),
            }
        } else {
            register.observe(author, (&op, adds), self.saw(stamp));
            Verdict::Plain
        };
        self.keep(row, register);
        verdict
    }

    /// The conflict that a transaction met at `row`, where its write is already noted. `None` when it had seen all
    /// known writes.
    pub fn met(&mut self, stamp: &Stamp, row: RowId) -> Option<Met> {
        self.met_beside(stamp, row, |_, _| false)
    }

    /// As [`Self::met`], when later transactions of its origin are noted too. It has not seen them, and they are no conflict.
    pub fn met_other_origins(&mut self, stamp: &Stamp, row: RowId) -> Option<Met> {
        self.met_beside(stamp, row, |own, other| own.origin == other.origin)
    }

    fn met_beside(&mut self, stamp: &Stamp, row: RowId, is_left_out: fn(Author, Author) -> bool) -> Option<Met> {
        let author = self.author(stamp);
        self.read(row, |all, register| {
            let contested = register.contested_beside(author, all.saw(stamp), |other| is_left_out(author, other));
            contested.then(|| {
                let before = all.stands(register, row.table, Some(author));
                all.met_by(register, row.table, author, &before)
            })
        })
    }

    /// What the row should be.
    fn stands(&self, register: &Register, table: TableId, ignoring: Option<Author>) -> Stands {
        let book = self.book(table);
        let target = register.target(&book, ignoring);
        // A row that does not exist has no counters and no columns to compute.
        let (adding, folds) = match target {
            Target::Live(_) => (register.adding(&book, ignoring), register.folds(&book, ignoring)),
            Target::Dead | Target::Untouched => Default::default(),
        };
        Stands {
            by: register.decisive(&book, ignoring),
            adding,
            folds,
            target,
        }
    }

    /// The conflict that `author` met, once its write is noted. `before` is what the row should be without that write.
    fn met_by(&self, register: &Register, table: TableId, author: Author, before: &Stands) -> Met {
        let after = self.stands(register, table, None);
        let outcome = match &after.target {
            _ if after.is(before) => Outcome::Local,
            Target::Live(winners) if after.is_made() || winners.iter().any(|(by, _)| *by != author) => Outcome::Both,
            Target::Live(_) | Target::Dead | Target::Untouched => Outcome::Remote,
        };
        // The write that `author` conflicts with is in the register. If only its values were left there, then no write
        // but the incoming one says whether the row exists.
        let stood = before.by.or(after.by).unwrap_or(author);
        Met {
            row_state: match before.target {
                Target::Dead => RowState::Dead,
                Target::Live(_) | Target::Untouched => RowState::Live,
            },
            by: self.txn(stood),
            hlc: stood.hlc,
            outcome,
            rules: Arc::clone(register.rules(&self.book(table))),
        }
    }

    /// Notes a write that the copy of its table already holds, as it holds every other write that `copy` covers.
    /// Returns whether the write had not seen some known write that the copy lacks. Then the row is resolved through
    /// the exact path; otherwise it stays as it was copied.
    pub fn decide_copied(&mut self, stamp: &Stamp, row: RowId, op: &WriteOp, copy: &VersionVector) -> bool {
        let author = self.author(stamp);
        let (op, adds) = self.noted(stamp, row.table, op);
        let mut register = self.take(row);
        self.keep_without(row, &register);
        let copied = |author| copy.covers(self.txn(author));
        let contested = register.contested_beside(author, self.saw(stamp), copied);
        register.observe(author, (&op, adds), self.saw(stamp));
        self.keep(row, register);
        contested
    }
}
