//! A piece of the feed's order. It is stored with postcard: round 1 on the page of formats.

use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, Origin, TxnId, VersionVector};
use synapse_wal_types::Lsn;

use crate::Id;

/// Which commits have been put in order, or passed over.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reach {
    /// All up to here. No later round needs anything of these from a journal.
    pub until: VersionVector,
    /// Later branches that have come with their decisions.
    pub ahead: Vec<TxnId>,
    /// The moves whose shards were given, and not taken yet.
    pub given: Vec<Id>,
    /// The last version of a publication.
    pub published: u64,
}

/// The next transactions of the feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// The end of the round before it. It is the key, so two writers cannot both continue there.
    pub first: Lsn,
    /// The end of its last transaction. A round without any takes one position.
    pub end: Lsn,
    /// The last version of a publication before it.
    pub published: u64,
    /// The logs that its steps name by their places here.
    pub logs: Vec<(CellName, Origin)>,
    /// In their order.
    pub steps: Vec<Step>,
    /// What is done after it.
    pub reach: Reach,
}

/// One transaction of the feed, or several.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Each commit of a log in this range is a transaction, and lies in one block.
    Run {
        /// The log.
        log: usize,
        /// Its first commit.
        first: Lsn,
        /// Its last.
        last: Lsn,
    },
    /// One transaction.
    Joint {
        /// Its commit in each cell. The one that has decided is last.
        branches: Vec<(usize, Lsn)>,
        /// The changes of all of them.
        changes: u64,
        /// The last version of a publication that it has written.
        published: Option<u64>,
    },
}

/// The positions of one transaction. They are counted, and are no places in any WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// Its `BEGIN` and its first change. Each further change has the next position.
    pub begin: Lsn,
    /// Its `COMMIT`. A consumer that starts here or earlier gets all of it.
    pub commit: Lsn,
    /// What a consumer confirms when it has it.
    pub end: Lsn,
}

impl Span {
    /// The transaction after the one that ends at `previous`.
    #[must_use]
    pub const fn after(previous: Lsn, changes: u64) -> Self {
        Span {
            begin: Lsn(previous.0 + 1),
            commit: Lsn(previous.0 + 1 + changes),
            end: Lsn(previous.0 + 2 + changes),
        }
    }
}

impl Round {
    /// The round with which the first feed begins. It passes over all up to `ends`.
    #[must_use]
    pub fn base(first: Lsn, ends: VersionVector) -> Self {
        let reach = Reach {
            until: ends,
            ..Reach::default()
        };
        Round::empty(first, reach)
    }

    pub(crate) fn empty(first: Lsn, reach: Reach) -> Self {
        Round {
            first,
            end: Lsn(first.0 + 1),
            published: reach.published,
            logs: Vec::new(),
            steps: Vec::new(),
            reach,
        }
    }

    /// Gives the next transaction its positions.
    pub(crate) fn count(&mut self, changes: u64) {
        let previous = if self.steps.is_empty() { self.first } else { self.end };
        self.end = Span::after(previous, changes).end;
    }

    pub(crate) fn log(&mut self, cell: CellName, origin: Origin) -> usize {
        self.logs.iter().position(|it| it.1 == origin).unwrap_or_else(|| {
            self.logs.push((cell, origin));
            self.logs.len() - 1
        })
    }

    /// The last commit that it needs of each of its logs.
    #[must_use]
    pub fn needs(&self) -> VersionVector {
        let commits = self.steps.iter().flat_map(|step| match step {
            Step::Run { log, last, .. } => vec![(*log, *last)],
            Step::Joint { branches, .. } => branches.clone(),
        });
        commits.map(|(log, lsn)| (self.logs[log].1, lsn)).collect()
    }
}
