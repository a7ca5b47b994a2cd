//! Compares what clients were told with what is stored at the end. The checks are pure: no server and no clock.

pub(crate) mod bank;
mod cycles;
pub(crate) mod documents;
pub(crate) mod ending;
pub(crate) mod families;
pub(crate) mod lists;
pub(crate) mod loads;
pub(crate) mod payments;
pub(crate) mod points;
pub(crate) mod receipts;
pub(crate) mod stairs;
pub(crate) mod sums;
pub(crate) mod tickets;

use std::time::Duration;

/// The number of a call. The call stores it with what it writes.
pub(crate) type Token = i64;

/// What a client knows of its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Committed,
    /// It was told that the transaction has not committed, or has never sent the commit.
    Failed,
    /// The commit got no answer, or `08007`.
    Unknown,
}

/// One transaction of one client. Times count from the start of the run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) token: Token,
    pub(crate) began: Duration,
    pub(crate) ended: Duration,
    pub(crate) outcome: Outcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// An acknowledged write is not stored.
    Lost,
    /// A write is stored twice.
    Doubled,
    /// Only a part of a transaction is stored.
    Partial,
    /// A write is stored that has failed, or was rolled back.
    Aborted,
    /// Something is stored that no client has written.
    Invented,
    /// A read has seen a write that never committed, or became void.
    AbortedRead,
    /// A read lacks a write that was acknowledged before the read's transaction began.
    StaleRead,
    /// A statement has seen a part of a transaction.
    FracturedRead,
    /// A read has a transaction, and lacks one that was acknowledged before that began.
    OutOfOrder,
    /// A read has seen writes in another order than the stored one.
    IncompatibleOrder,
    /// No order of the transactions fits their dependencies and real time.
    Cycle,
    /// The stored row is not the one that the client was told of.
    WrongAnswer,
    /// Two clients were given the same name, job or id, or two cells the same shard.
    TwoOwners,
    /// An id is huge, or below an earlier one of its tenant or of its statement.
    WrongId,
    /// The balances of one read do not add up.
    WrongTotal,
    /// A balance does not follow from the ledger.
    WrongBalance,
    /// A child has no parent.
    Orphan,
    /// A row has a value that is not its last one.
    WrongValue,
    /// A row has had more or fewer updates than clients have made, or a read has more or fewer rows than there are.
    WrongCount,
    /// No read of all cells has got an answer.
    Unanswered,
    /// Nodes differ in rows or schema.
    Differs,
    /// A node has logged a conflict, although there was one writer at a time.
    Conflict,
    /// A client is told that its statement is unsupported or forbidden.
    Refused,
    /// A daemon has ended by itself.
    Ended,
    /// The cluster does not get well without an operator.
    Stuck,
}

#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) kind: Kind,
    pub(crate) detail: String,
}

impl Kind {
    pub(crate) fn of(self, detail: String) -> Violation {
        Violation { kind: self, detail }
    }
}
