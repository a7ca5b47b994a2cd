//! This node's own stream, as far as it has been read.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};

use synapse_engine_journal::DiskOverflow;
use synapse_engine_replication::Kernel;
use synapse_wal_types::{Lsn, Xid};
use tokio::sync::watch;

use crate::clock::Clock;
use crate::lock_order::UNPOISONED;
use crate::lock_order::{Level, Ordered};

/// So many provisional commits can be found by their ids. Few come between a commit and the question for it.
const RECENT_MAX: usize = 256;

/// The kernel as the daemon runs it.
pub type NodeKernel = Kernel<DiskOverflow>;

/// The positions of the stream, and the kernel that it feeds.
#[derive(Debug)]
pub struct Stream {
    /// How far capture has read.
    pub captured: watch::Sender<Lsn>,
    /// The last barrier of the applier that capture has read. Barriers are numbered in ascending order.
    pub barrier: watch::Sender<u64>,
    /// How far the slot may be confirmed.
    pub confirmed: watch::Sender<Lsn>,
    /// How far the server has sent all commits. It passes `captured` while a large transaction is being streamed.
    pub sent: watch::Sender<Lsn>,
    /// What a quorum has of this node's transactions. It moves only on a node with `[endpoint]`.
    pub quorum: watch::Sender<AtQuorum>,
    /// Whether commits on the server can wait for that.
    pub synchronous: AtomicBool,
    /// Whether a peer's applier has waited in vain for such a commit to become visible here.
    pub blocks_peer: AtomicBool,
    /// When the server that capture reads has started, or recovered from a crash. It is set before capture connects.
    pub server_run: AtomicU64,
    /// The position of the last provisional commit that capture has read.
    pub provisional: AtomicU64,
    /// How many batches of rows, and single rows without a key, the applier has begun to write, committed or not. It shows
    /// progress within a large transaction.
    pub written: Arc<AtomicU64>,
    /// The clock that measures pauses.
    pub clock: Clock,
    /// The ids and positions of the last provisional commits.
    recent: Mutex<VecDeque<(Xid, Lsn)>>,
    kernel: RwLock<Option<Arc<Mutex<NodeKernel>>>>,
}

/// The last transactions of this node that a quorum has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AtQuorum {
    /// On disk.
    pub durable: Lsn,
    /// On disk, and applied.
    pub applied: Lsn,
}

impl Stream {
    pub(crate) fn new() -> Self {
        Stream {
            captured: watch::Sender::new(Lsn::ZERO),
            barrier: watch::Sender::new(0),
            confirmed: watch::Sender::new(Lsn::ZERO),
            sent: watch::Sender::default(),
            quorum: watch::Sender::default(),
            synchronous: AtomicBool::new(false),
            blocks_peer: AtomicBool::new(false),
            server_run: AtomicU64::new(0),
            provisional: AtomicU64::new(0),
            written: Arc::default(),
            clock: Clock::start(),
            recent: Mutex::default(),
            kernel: RwLock::default(),
        }
    }

    /// Capture has read a provisional commit.
    pub fn note_provisional(&self, xid: Xid, end: Lsn) {
        self.provisional.store(end.0, Ordering::SeqCst);
        let mut recent = self.recent.lock().expect(UNPOISONED);
        recent.truncate(RECENT_MAX - 1);
        recent.push_front((xid, end));
    }

    /// The position of a provisional commit, if capture has just read it.
    pub fn position_of(&self, xid: Xid) -> Option<Lsn> {
        let recent = self.recent.lock().expect(UNPOISONED);
        recent.iter().find(|(known, _)| *known == xid).map(|(_, end)| *end)
    }

    /// The kernel of the running generation. `None` between generations.
    pub fn kernel(&self) -> Option<Arc<Mutex<NodeKernel>>> {
        self.kernel.read().expect(UNPOISONED).clone()
    }

    /// Sets the kernel when a generation begins, and removes it when the generation ends.
    pub fn set_kernel(&self, kernel: Option<Arc<Mutex<NodeKernel>>>) {
        *self.kernel.write().expect(UNPOISONED) = kernel;
    }
}

/// Locks the kernel for a moment.
pub fn lock(kernel: &Mutex<NodeKernel>) -> Ordered<MutexGuard<'_, NodeKernel>> {
    Ordered::take(Level::Kernel, || kernel.lock().expect(UNPOISONED))
}
