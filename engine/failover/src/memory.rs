//! What a node knows of the writer, from its start to its end.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use synapse_engine_cluster::succession::Witness;
use synapse_engine_identity::VersionVector;
use synapse_engine_replication::Monotonic;

use crate::patience::Patience;
use crate::quorum::Count;
use crate::time::after;
use crate::{Error, Fence};

/// The protocol's state.
#[derive(Debug)]
pub struct Memory<F> {
    remembered: Mutex<Remembered<F>>,
    /// Held during a switchover.
    pub(crate) handover: futures_util::lock::Mutex<()>,
}

/// It is under one lock, so that no thread sees a new epoch beside the open fence of an old one.
#[derive(Debug)]
pub struct Remembered<F> {
    pub(crate) witness: Witness,
    pub(crate) patience: Patience,
    /// The last epoch that this node has seen in the metadata log, and when.
    pub(crate) seen: (u64, Monotonic),
    /// The fence of the witness's epoch, while this node writes.
    pub(crate) fence: Option<F>,
    pub(crate) inherited: VersionVector,
    /// The term that this node has handed over after the successor had applied all of its commits.
    pub(crate) handed_over: Option<u64>,
    pub(crate) delayed: Option<Error>,
    pub(crate) count: Count,
}

impl<F> Memory<F> {
    /// A node that starts. Before, it may have granted a renewal that it has forgotten.
    #[must_use]
    pub fn new(now: Monotonic, failover_after: Duration) -> Self {
        let remembered = Remembered {
            witness: Witness::new(0, after(now, failover_after)),
            patience: Patience::new(now),
            seen: (0, now),
            fence: None,
            inherited: VersionVector::new(),
            handed_over: None,
            delayed: None,
            count: Count::default(),
        };
        Memory {
            remembered: Mutex::new(remembered),
            handover: futures_util::lock::Mutex::default(),
        }
    }

    /// Locks it for a moment.
    pub fn lock(&self) -> MutexGuard<'_, Remembered<F>> {
        self.remembered.lock().expect("nothing panics under this lock")
    }
}

impl<F: Fence> Remembered<F> {
    /// The latest epoch that this node knows.
    #[must_use]
    pub const fn epoch(&self) -> u64 {
        self.witness.epoch()
    }

    /// The latest epoch in its metadata log, and when it came.
    #[must_use]
    pub const fn seen(&self) -> (u64, Monotonic) {
        self.seen
    }

    /// The fence, while this node writes.
    #[must_use]
    pub const fn fence(&self) -> Option<&F> {
        self.fence.as_ref()
    }

    /// Whether this node believes that it writes, though a successor may have begun. It must not tell readers its position.
    #[must_use]
    pub fn has_lapsed(&self) -> bool {
        self.fence.as_ref().is_some_and(|fence| !fence.is_held())
    }

    /// What this node had applied when it became the writer.
    #[must_use]
    pub const fn inherited(&self) -> &VersionVector {
        &self.inherited
    }

    /// Why this node has the lease, and does not write yet.
    #[must_use]
    pub const fn delayed(&self) -> Option<&Error> {
        self.delayed.as_ref()
    }

    /// What a quorum has.
    #[must_use]
    pub const fn count(&self) -> &Count {
        &self.count
    }

    /// Ends this node's writes.
    pub fn shut(&mut self) {
        if let Some(fence) = self.fence.take() {
            fence.shut();
        }
    }
}
