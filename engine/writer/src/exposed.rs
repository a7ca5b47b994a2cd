//! A commit whose wait for the quorum was cancelled on the server is visible there, and can still become void.
//!
//! The law **no read is void** then needs the endpoints to begin no transaction on the writer, until that commit stands.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use synapse_wal_retry::{Failures, any_error, retry};
use synapse_wal_types::Lsn;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::gates::Gates;
use crate::local::Local;
use crate::positions::Positions;

/// Keeps the writer's gate closing while such commits are not known to stand.
#[derive(Debug)]
pub(crate) struct Exposed {
    local: Arc<Local>,
    gates: Arc<Gates>,
    positions: Arc<Positions>,
    /// How many commits have become visible without a quorum, and are not known to stand yet.
    count: watch::Sender<usize>,
}

impl Exposed {
    pub(crate) fn new(local: &Arc<Local>, gates: &Arc<Gates>, positions: &Arc<Positions>) -> Self {
        Exposed {
            local: Arc::clone(local),
            gates: Arc::clone(gates),
            positions: Arc::clone(positions),
            count: watch::Sender::default(),
        }
    }

    pub(crate) fn has_any(&self) -> bool {
        *self.count.borrow() > 0
    }

    /// Such a commit may be visible. Reports say from now on that the writer's gate is closing.
    pub(crate) fn note(&self) {
        if self.gates.writer().is_some() {
            self.count.send_modify(|count| *count += 1);
            self.gates.announce();
        }
    }

    pub(crate) async fn run(&self) {
        let mut exposed = self.count.subscribe();
        while let Ok(noted) = exposed.wait_for(|count| *count > 0).await.map(|count| *count) {
            let gate = self.gates.writer();
            if let Some(gate) = gate {
                tokio::select! {
                    () = gate.until_shut() => {}
                    () = self.until_all_stand() => {}
                }
            }
            self.count.send_modify(|count| *count -= noted);
            self.gates.announce();
        }
    }

    /// Waits until a quorum has all provisional commits that the server has made so far.
    async fn until_all_stand(&self) {
        let failures = Failures::to("see what has committed").if_lasting();
        let read = retry(failures, self.local.tick(), any_error, || self.positions.committed());
        read.await.expect("the schedule has no end");
        let last = Lsn(self.local.shared.stream.provisional.load(Ordering::SeqCst));
        let mut fates = self.local.shared.fates.subscribe();
        while self.local.shared.standing() < last {
            // The term may end without a word about fates.
            timeout(self.local.tick(), fates.changed()).await.ok();
        }
    }
}
