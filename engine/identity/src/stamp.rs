use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{TxnId, VersionVector};

/// A hybrid logical time: microseconds since 2000-01-01 UTC, moved ahead where causality requires it. A transaction's
/// time is greater than that of every transaction in its context.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, derive_more::Display,
)]
pub struct Hlc(pub u64);

/// The number of the set of conflict policies that was in force. It only grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Epoch(pub u32);

/// What identifies a transaction everywhere: its id, what its node had applied when it committed, and its time. A stamp
/// never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// Where it was made and where its commit ends.
    pub txn: TxnId,
    /// What its node had applied of *other* origins; its own origin is implied up to `txn.lsn`.
    pub context: Arc<VersionVector>,
    /// Its time.
    pub hlc: Hlc,
    /// The epoch of the policies in force.
    pub epoch: Epoch,
}

impl Stamp {
    /// Whether the transaction saw `earlier`: same origin and not later, or covered by the context.
    #[must_use]
    pub fn saw(&self, earlier: TxnId) -> bool {
        if earlier.origin == self.txn.origin {
            earlier.lsn <= self.txn.lsn
        } else {
            self.context.covers(earlier)
        }
    }
}
