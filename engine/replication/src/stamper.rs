//! Stamps: a pure function of the stream.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use synapse_engine_identity::{Epoch, Hlc, Origin, Stamp, TxnId, VersionVector};
use synapse_wal_types::{Lsn, PgTimestamp, Xid};

use crate::clock::Believed;
use crate::marker::{Barrier, Marker, MarkerKind};
use crate::recheck::Recheck;

/// The stamper's whole state at a position of the stream. It must be durable before a confirmation passes a marker.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Progress {
    /// Everything in the stream up to here is in this state.
    pub captured: Lsn,
    /// What this node has applied of other origins, according to its own stream.
    pub applied: VersionVector,
    /// The time of the last item.
    pub hlc: Hlc,
    /// The epoch of the policies in force.
    pub epoch: Epoch,
    /// End of the last local transaction that was stamped.
    pub last_txn: Lsn,
    /// Re-checks whose transaction has not been captured.
    pub rechecks: Vec<Recheck>,
    /// Writes up to here were stable and were dropped from the registers, except those that a later write needs.
    pub dropped: VersionVector,
    /// This node needs nothing up to here, and no start reads it. A start rebuilds the registers from what comes after
    /// it, and then drops again what `dropped` covers.
    pub forgotten: VersionVector,
}

impl Progress {
    /// This progress, with what `now` forgets beyond it. At the journal's limit only forgetting makes room. `now` may be
    /// ahead of the journal, so nothing is taken from it that refers to later transactions of `me`.
    #[must_use]
    pub fn forgetting_as(&self, now: Progress, me: Origin) -> Option<Progress> {
        let is_more = now.forgotten != self.forgotten && now.dropped.get(me) <= self.captured;
        is_more.then(|| Progress {
            dropped: now.dropped,
            forgotten: now.forgotten,
            ..self.clone()
        })
    }
}

/// Gives each local transaction its stamp.
#[derive(Debug)]
pub struct Stamper {
    me: Origin,
    state: Progress,
    applied: Arc<VersionVector>,
    horizon: Option<Xid>,
    barrier: Option<u64>,
}

/// A local transaction's stamp, and when it may be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamped {
    /// The stamp.
    pub stamp: Stamp,
    /// Whether the stamp depends on more than the stream. Then it must be durable in the journal before it is sent, and
    /// before the transaction's writes are noted. After a crash the transaction might get another stamp, and no verdict
    /// may have relied on this one.
    pub durable_first: bool,
}

impl Stamper {
    /// Continues from a durable state.
    #[must_use]
    pub fn new(me: Origin, state: Progress) -> Self {
        let applied = Arc::new(state.applied.clone());
        Stamper {
            me,
            state,
            applied,
            horizon: None,
            barrier: None,
        }
    }

    /// The stamper's whole state.
    #[must_use]
    pub const fn state(&self) -> &Progress {
        &self.state
    }

    pub(crate) const fn state_mut(&mut self) -> &mut Progress {
        &mut self.state
    }

    /// What this node has applied of other origins.
    #[must_use]
    pub const fn applied(&self) -> &Arc<VersionVector> {
        &self.applied
    }

    /// Whether the item that ends at `lsn` is already in this state and changes nothing when it is read again.
    #[must_use]
    pub fn knows(&self, lsn: Lsn) -> bool {
        lsn <= self.state.captured
    }

    /// Every transaction with an xid below this one had ended, and capture has read it, so the rows that it wrote are
    /// known. `None` until the first marker or barrier has been read.
    #[must_use]
    pub const fn horizon(&self) -> Option<Xid> {
        self.horizon
    }

    /// The last barrier that was read.
    #[must_use]
    pub const fn barrier(&self) -> Option<u64> {
        self.barrier
    }

    /// Stamps a local transaction that ends at `end` and committed at `commit`, by its server's clock.
    ///
    /// # Panics
    /// When the stream goes back: a stamp given twice could change.
    pub fn local(&mut self, end: Lsn, commit: PgTimestamp, believe: impl FnOnce(Hlc) -> Believed) -> Stamped {
        assert!(
            end > self.state.captured,
            "the stream goes back from {} to {end}",
            self.state.captured
        );
        let clock = Hlc(commit.0.max(0).cast_unsigned());
        let next = Hlc(self.state.hlc.0 + 1);
        let believed = believe(clock);
        let hlc = match believed {
            Believed::Lasting | Believed::Now => next.max(clock),
            Believed::TooFar => next,
        };
        self.state.hlc = hlc;
        let txn = TxnId {
            origin: self.me,
            lsn: end,
        };
        let stamp = Stamp {
            txn,
            context: Arc::clone(&self.applied),
            hlc,
            epoch: self.state.epoch,
        };
        Stamped {
            stamp,
            durable_first: believed != Believed::Lasting,
        }
    }

    /// All of the local transaction that ends at `end` has been noted: it counts as read.
    pub fn local_done(&mut self, end: Lsn) {
        self.state.captured = end;
        self.state.last_txn = end;
    }

    /// Adopts a stamp that the journal already holds, for a transaction that is read again.
    pub fn known_local(&mut self, stamp: &Stamp) {
        self.state.hlc = self.state.hlc.max(stamp.hlc);
        self.state.epoch = self.state.epoch.max(stamp.epoch);
    }

    /// Capture has read a transaction of our applier that ends at `end`.
    pub fn marker(&mut self, end: Lsn, marker: &Marker) {
        self.state.captured = self.state.captured.max(end);
        self.state.hlc = self.state.hlc.max(marker.hlc);
        if !mutant!(MarkerEpochForgotten) {
            self.state.epoch = self.state.epoch.max(marker.epoch);
        }
        self.horizon = Some(marker.xmin);
        if marker.kind == MarkerKind::Batch && self.state.applied.advance(marker.origin, marker.last) {
            self.applied = Arc::new(self.state.applied.clone());
        }
    }

    /// Capture has read a barrier that ends at `end`.
    pub fn barrier_read(&mut self, end: Lsn, barrier: Barrier) {
        self.state.captured = self.state.captured.max(end);
        self.horizon = Some(barrier.xmin);
        self.barrier = Some(barrier.id);
    }

    /// The stream holds nothing of interest up to `lsn`: a keepalive, or a transaction without changes.
    pub fn nothing_up_to(&mut self, lsn: Lsn) {
        self.state.captured = self.state.captured.max(lsn);
    }
}
