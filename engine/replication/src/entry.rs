//! One write in a register, packed: a node holds millions of them.

use synapse_engine_identity::{ColumnSet, Epoch, Hlc, WriteOp};
use synapse_wal_types::Lsn;

use crate::register::{Author, Carried, OriginIndex};

/// What a write says about whether the row exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Existence {
    /// The row exists.
    Live,
    /// The row is deleted.
    Dead,
    /// A later write that had seen this one decides instead.
    Overruled,
}

/// One write that still matters. Either no other known write has seen it, or it brought values that no later write has
/// replaced, or it added to counters. It takes 32 bytes, and more only when it carries some columns and not others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    hlc: Hlc,
    lsn: Lsn,
    /// The columns that `form` refers to; `None` when there are none.
    columns: Option<Box<ColumnSet>>,
    epoch: Epoch,
    origin: OriginIndex,
    /// What the write says about whether the row exists.
    pub(crate) existence: Existence,
    form: Form,
    pub(crate) counts: Counts,
}

/// How a write affects the row's counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Counts {
    /// Not at all.
    Nothing,
    /// It added to them: it is kept for that until it is stable.
    Adds,
    /// Its transaction inserted the row, so what it added is part of the row's values.
    Inserts,
}

/// Whether an entry carries all columns but the listed ones, or only the listed ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    AllBut,
    Only,
}

const _: () = assert!(size_of::<Entry>() == 32);

impl Entry {
    pub(crate) fn new(author: Author, existence: Existence, carried: Carried) -> Self {
        let Author {
            hlc,
            origin,
            lsn,
            epoch,
        } = author;
        let mut entry = Entry {
            hlc,
            lsn,
            columns: None,
            epoch,
            origin,
            existence,
            form: Form::Only,
            counts: Counts::Nothing,
        };
        entry.set_carried(carried);
        entry
    }

    /// The author of the write.
    pub(crate) const fn author(&self) -> Author {
        Author {
            hlc: self.hlc,
            origin: self.origin,
            lsn: self.lsn,
            epoch: self.epoch,
        }
    }

    /// The columns whose values the write brought and that no later write has replaced.
    pub(crate) fn carried(&self) -> Carried {
        let columns = self.columns.as_deref().cloned().unwrap_or_default();
        match self.form {
            Form::AllBut => Carried::AllBut(columns),
            Form::Only => Carried::Only(columns),
        }
    }

    pub(crate) fn set_carried(&mut self, carried: Carried) {
        let (form, columns) = match carried {
            Carried::AllBut(columns) => (Form::AllBut, columns),
            Carried::Only(columns) => (Form::Only, columns),
        };
        self.form = form;
        self.columns = (!columns.is_empty()).then(|| Box::new(columns));
    }

    /// Whether the two writes differ only in time, origin and position. What they say, about which columns and under
    /// which policies is the same.
    pub(crate) fn is_like(&self, other: &Entry) -> bool {
        let said = |e: &Entry| (e.existence, e.counts, e.epoch, e.form);
        said(self) == said(other) && self.columns == other.columns
    }

    /// Whether it carries no column any more.
    pub(crate) fn carries_nothing(&self) -> bool {
        self.form == Form::Only && self.columns.is_none()
    }

    /// Whether it is kept for what it added to counters.
    pub(crate) fn adds(&self) -> bool {
        self.counts == Counts::Adds
    }

    /// Adds a further write of the same transaction to the same row. `adds` says whether that write added to counters.
    pub(crate) fn combine(&mut self, op: &WriteOp, adds: bool) {
        match op {
            // Values that the transaction wrote before it deleted the row stay. They have replaced the values of the
            // writes that it saw, and a concurrent update may bring the row back.
            WriteOp::Delete => self.existence = Existence::Dead,
            WriteOp::Insert { missing } => {
                self.existence = Existence::Live;
                self.counts = Counts::Inserts;
                self.set_carried(Carried::AllBut(missing.clone()));
            }
            WriteOp::Update { missing } => {
                self.existence = Existence::Live;
                if adds && self.counts == Counts::Nothing && !mutant!(AdditionForgotten) {
                    self.counts = Counts::Adds;
                }
                self.set_carried(self.carried().or(&Carried::AllBut(missing.clone())));
            }
        }
    }
}
