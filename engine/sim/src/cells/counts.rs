//! How often each path has run. A law says little about one that has not.

use std::collections::BTreeMap;
use std::fmt;

/// What is counted. It is shown behind its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Event {
    /// A transaction has committed in several cells.
    #[error("commits in several cells")]
    Committed,
    /// A transaction has changed the schema.
    #[error("schema changes")]
    SchemaChanged,
    /// A transaction has written a reference row.
    #[error("changes of reference rows")]
    ReferenceWritten,
    /// A writer has committed a branch from its stored rows.
    #[error("redone parts")]
    Redone,
    /// A client's commit was behind the end of its term.
    #[error("void commits")]
    Void,
    /// So was the carrier of a schema change.
    #[error("void carriers")]
    VoidCarrier,
    /// A final commit has reached a later writer.
    #[error("late commits")]
    Late,
    /// An endpoint has ended a cycle through several cells.
    #[error("deadlocks")]
    Deadlock,
    /// A source has given its shards.
    #[error("moves")]
    Moved,
    /// A target has discarded its copy.
    #[error("moves that were undone")]
    Undone,
    /// A move had to wait for a prepared branch.
    #[error("moves that met an open part")]
    MoveMetPart,
    /// A cell has drawn a number that `main` has lent.
    #[error("borrowed ids")]
    Borrowed,
    /// A cell has taken a block from its spare numbers.
    #[error("blocks of spare ids")]
    SpareUsed,
    /// One cell has drawn the id of another cell's row.
    #[error("ids drawn for another cell")]
    DrawnForOther,
    /// `main` has gone on through spare numbers.
    #[error("returned spare ids")]
    SpareReturned,
    /// A row has got an id that its client has chosen.
    #[error("explicit ids")]
    ExplicitId,
    /// A search has found its value in another cell.
    #[error("values that another cell had")]
    Duplicate,
    /// A row has got another shard key.
    #[error("new shard keys")]
    Departed,
    /// No answer to a lookup had that row, or two had.
    #[error("lookups that missed their row")]
    LookupMissed,
    /// A term has ended.
    #[error("failovers")]
    Failover,
    /// A member was removed, and another has joined.
    #[error("replaced members")]
    Replaced,
    /// All cells were marked.
    #[error("restore points")]
    Point,
    /// Archives that end anywhere were made to fit.
    #[error("restores to a moment")]
    Cut,
    /// Such a restore has committed a branch from its stored rows.
    #[error("parts that a restore has committed")]
    CommittedAtCut,
    /// The snapshots of several cells have agreed.
    #[error("accepted reads of several cells")]
    Accepted,
    /// They were those of writers, and have proven their order too.
    #[error("reads in order")]
    Ordered,
    /// They have agreed with the looks of an earlier query on the same connections.
    #[error("short queries")]
    Short,
    /// A consumer has got the branches of several cells as one transaction.
    #[error("transactions of several cells in the feed")]
    FedTogether,
    /// The snapshots of a read have not agreed.
    #[error("rejected reads")]
    Rejected,
}

/// What one run or many have come by.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts(BTreeMap<Event, u64>);

impl Counts {
    /// How often it has happened.
    #[must_use]
    pub fn of(&self, event: Event) -> u64 {
        self.0.get(&event).copied().unwrap_or(0)
    }

    /// Whether so few reads were accepted that their laws say little.
    #[must_use]
    pub fn starves_reads(&self) -> bool {
        self.of(Event::Accepted) * 4 <= self.of(Event::Rejected)
    }

    pub(super) fn add(&mut self, event: Event, times: u64) {
        *self.0.entry(event).or_default() += times;
    }
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        other.0.into_iter().for_each(|(event, times)| self.add(event, times));
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each = self.0.iter().map(|(event, times)| format!("{times} {event}"));
        f.write_str(&Vec::from_iter(each).join(", "))
    }
}
