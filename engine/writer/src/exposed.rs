//! A commit whose wait for the quorum was cancelled on the server is visible there, and can still become void.
//!
//! The law **no read is void** then needs the endpoints to begin no transaction on the writer, until that commit stands.

use std::sync::atomic::Ordering;

use synapse_wal_retry::{Failures, any_error, retry};
use synapse_wal_types::Lsn;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::gates::Gates;
use crate::host::FailoverHost;

/// Keeps the writer's gate closing while such commits are not known to stand.
#[derive(Debug, Default)]
pub(crate) struct Exposed {
    /// How many commits have become visible without a quorum, and are not known to stand yet.
    count: watch::Sender<usize>,
}

impl Exposed {
    pub(crate) fn has_any(&self) -> bool {
        *self.count.borrow() > 0
    }

    /// Such a commit may be visible. Reports say from now on that the writer's gate is closing.
    pub(crate) fn note(&self, gates: &Gates) {
        if gates.writer().is_some() {
            self.count.send_modify(|count| *count += 1);
            gates.announce();
        }
    }

    pub(crate) async fn run(&self, host: &FailoverHost) {
        let mut exposed = self.count.subscribe();
        while let Ok(noted) = exposed.wait_for(|count| *count > 0).await.map(|count| *count) {
            if let Some(gate) = host.local.gates.writer() {
                tokio::select! {
                    () = gate.until_shut() => {}
                    () = until_all_stand(host) => {}
                }
            }
            self.count.send_modify(|count| *count -= noted);
            host.local.gates.announce();
        }
    }
}

/// Waits until a quorum has all provisional commits that the server has made so far.
async fn until_all_stand(host: &FailoverHost) {
    let failures = Failures::to("see what has committed").if_lasting();
    let read = retry(failures, host.local.tick(), any_error, || host.positions.committed());
    read.await.expect("the schedule has no end");
    let last = Lsn(host.local.shared.stream.provisional.load(Ordering::SeqCst));
    let mut fates = host.local.shared.fates.subscribe();
    while host.local.shared.standing() < last {
        // The term may end without a word about fates.
        timeout(host.local.tick(), fates.changed()).await.ok();
    }
}
