//! One limit for the connections of all pools to a node.
//!
//! A busy pool never has an idle connection for long. So while somebody waits, a connection that comes back is closed.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The limit.
pub(crate) struct Cap {
    slots: Arc<Semaphore>,
    waiting: AtomicUsize,
}

/// One connection's share of it.
pub(crate) struct Slot {
    cap: Arc<Cap>,
    _permit: OwnedSemaphorePermit,
}

struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

impl Cap {
    /// For so many connections.
    #[must_use]
    pub(crate) fn new(size: usize) -> Arc<Self> {
        Arc::new(Cap {
            slots: Arc::new(Semaphore::new(size)),
            waiting: AtomicUsize::new(0),
        })
    }

    /// Waits in line. If all slots are taken, `evict` closes an idle connection, if there is one.
    pub(crate) async fn slot(self: Arc<Self>, evict: impl FnOnce()) -> Slot {
        let permit = match Arc::clone(&self.slots).try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => {
                self.waiting.fetch_add(1, SeqCst);
                let _waiting = Waiting(&self.waiting);
                evict();
                let permit = Arc::clone(&self.slots).acquire_owned().await;
                permit.expect("nobody closes it")
            }
        };
        Slot {
            cap: self,
            _permit: permit,
        }
    }
}

impl Slot {
    pub(crate) fn is_wanted(&self) -> bool {
        self.cap.waiting.load(SeqCst) > 0
    }
}
