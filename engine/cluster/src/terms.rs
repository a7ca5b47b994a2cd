//! Which commits of a writer stand.
//!
//! A commit is *provisional* if it came through the writer's gate, and waits for a quorum. It carries the epoch of that writer's
//! *term*. The next writer ends the term where its inheritance ends. A provisional commit behind that end is *void*: every node
//! reads it as an empty transaction, and its own node takes its rows back.
//!
//! - **What was seen stands.** A client is told of a provisional commit, and a peer applies it, only if it lies before the end, or
//!   if it is *certain*: a quorum has acknowledged it while its node knew no later epoch. Then each successor inherits it.
//! - **Nothing arrives late.** A term ends only at a position that half of the members keep. So every later writer begins with all
//!   that stands.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use synapse_engine_identity::{Origin, TxnId};
use synapse_wal_types::Lsn;

/// How many terms are remembered. A node that has missed more of them must be copied again.
const TERMS_MAX: usize = 4_096;

/// The time in which one writer took transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Term {
    /// The epoch of its lease.
    pub epoch: u64,
    /// The writer.
    pub writer: Origin,
    /// How far its provisional commits stand, once that is decided.
    pub end: Option<Lsn>,
}

/// The latest terms, in order. Only the last one can be open.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms(VecDeque<Term>);

/// How far a writer's provisional commits of one term are certain. A later word is the greater one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Certain {
    /// The term.
    pub epoch: u64,
    /// The last commit.
    pub until: Lsn,
}

/// What becomes of a provisional commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// That is not known here yet.
    Open,
    /// It is a transaction like any other.
    Stands,
    /// It has no effect.
    Void,
}

/// A node's own term as the writer, until it has undone its void commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OwnTerm {
    /// Its epoch.
    pub epoch: u64,
    /// Whether capture heeds marks. Anybody can write one, so none must count after the void commits were looked for.
    pub marks: bool,
}

/// What a node does next while its database may show a void commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UndoStep {
    /// A quorum or a successor has to decide first.
    Wait,
    /// It waits until each provisional commit is in its journal, and then stops heeding marks. A successor that hears of that
    /// inherits them all.
    Close,
    /// It undoes the provisional commits behind this end, and forgets the term.
    Undo(Lsn),
}

impl OwnTerm {
    /// Whether the database may show a void commit. `known` is the latest epoch. A crash has made the commits up to `resumed`
    /// visible, with a quorum or without, and those up to `standing` are known to stand.
    #[must_use]
    pub fn is_in_doubt(self, known: u64, resumed: Option<Lsn>, standing: Lsn) -> bool {
        known > self.epoch || resumed.is_none_or(|last| standing < last)
    }

    /// The next step of a node that is in doubt. `end` is where the term has ended.
    #[must_use]
    pub const fn next(self, known: u64, end: Option<Lsn>) -> UndoStep {
        match end {
            _ if self.marks && (known > self.epoch || end.is_some()) => UndoStep::Close,
            Some(end) => UndoStep::Undo(end),
            None => UndoStep::Wait,
        }
    }
}

impl Terms {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The term that has begun last.
    #[must_use]
    pub fn last(&self) -> Option<&Term> {
        self.0.back()
    }

    /// The same, unless it has ended.
    #[must_use]
    pub fn open(&self) -> Option<&Term> {
        self.last().filter(|it| it.end.is_none())
    }

    /// Where a term has ended, if it has.
    #[must_use]
    pub fn end(&self, writer: Origin, epoch: u64) -> Option<Lsn> {
        let at = self.0.binary_search_by_key(&epoch, |term| term.epoch).ok()?;
        self.0[at].end.filter(|_| self.0[at].writer == writer)
    }

    /// The fate of a provisional commit of this epoch, for a node that has heard `certain` from its writer.
    #[must_use]
    pub fn fate(&self, txn: TxnId, epoch: u64, certain: Certain) -> Fate {
        match self.end(txn.origin, epoch) {
            Some(end) if txn.lsn > end => Fate::Void,
            Some(_) => Fate::Stands,
            None if certain.epoch == epoch && txn.lsn <= certain.until => Fate::Stands,
            None => Fate::Open,
        }
    }

    /// Ends the open term at `end`, and begins the next. Returns whether that is new.
    pub fn begin(&mut self, epoch: u64, writer: Origin, end: Lsn) -> bool {
        if let Some(last) = self.0.back_mut() {
            if last.epoch >= epoch {
                return false;
            }
            last.end.get_or_insert(end);
        }
        if self.0.len() == TERMS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Term {
            epoch,
            writer,
            end: None,
        });
        true
    }

    /// A member is removed. If its term is open, all stands that the others keep of it.
    pub(crate) fn remove(&mut self, member: Origin) {
        if let Some(last) = self.0.back_mut().filter(|last| last.writer == member) {
            last.end.get_or_insert(Lsn::MAX);
        }
    }
}
