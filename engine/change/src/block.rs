use std::ops::Range;
use std::sync::Arc;

use synapse_engine_identity::{Epoch, Hlc, Origin, Stamp, TxnId, VersionVector};
use synapse_wal_types::{Lsn, PgTimestamp, Xid};

use crate::{Change, ChangeSet};

/// One committed transaction, or one part of a large one; its changes stand in its block's [`ChangeSet`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// End of its commit record at its origin.
    pub lsn: Lsn,
    /// Its time.
    pub hlc: Hlc,
    /// What its node had applied of other origins.
    pub context: Arc<VersionVector>,
    /// The epoch of the policies in force.
    pub epoch: Epoch,
    /// When it committed by its server's clock: for people.
    pub commit_ts: PgTimestamp,
    /// Its xid at its origin, or [`Transaction::RESENDS`].
    pub xid: Xid,
    /// The epoch of the writer's term, if the commit is provisional: it stands only if it reaches a quorum in that term.
    pub term: Option<u64>,
    /// The range of its changes in the block's set.
    pub changes: Range<usize>,
    /// Whether the whole transaction is stored here.
    pub part: Part,
}

impl Transaction {
    /// Stands for the xid of a transaction in which a daemon resends values. It is PostgreSQL's frozen id, which no
    /// transaction has.
    pub const RESENDS: Xid = Xid(2);

    /// Whether it resends values that nodes may differ in. That is no write: it conflicts with nothing.
    #[must_use]
    pub fn resends(&self) -> bool {
        self.xid == Self::RESENDS
    }
}

/// A transaction too large for one block fills several blocks of its own, one after the other, that share its stamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Part {
    /// The whole transaction.
    Whole,
    /// One of several and not the last; counted from 0.
    Middle(u32),
    /// The last of several; its number is how many came before it.
    Last(u32),
}

/// What the journal stores and links carry: consecutive transactions of one origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// The origin of the transactions.
    pub origin: Origin,
    /// In the order of their commits.
    pub transactions: Vec<Transaction>,
    /// Their changes, in the order of the transactions.
    pub changes: ChangeSet,
}

impl Block {
    /// The stamp of the transaction at `at`.
    #[must_use]
    pub fn stamp(&self, at: usize) -> Stamp {
        let txn = &self.transactions[at];
        Stamp {
            txn: TxnId {
                origin: self.origin,
                lsn: txn.lsn,
            },
            context: Arc::clone(&txn.context),
            hlc: txn.hlc,
            epoch: txn.epoch,
        }
    }

    /// The changes of the transaction at `at`, in order. One that only resends values has none.
    pub fn changes_of(&self, at: usize) -> impl Iterator<Item = Change<'_>> {
        let txn = &self.transactions[at];
        self.changes
            .iter(if txn.resends() { 0..0 } else { txn.changes.clone() })
    }

    /// The values that the transaction at `at` resends, as updates.
    pub fn resent_by(&self, at: usize) -> impl Iterator<Item = Change<'_>> {
        let txn = &self.transactions[at];
        self.changes
            .iter(if txn.resends() { txn.changes.clone() } else { 0..0 })
    }
}
