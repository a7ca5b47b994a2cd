//! A commit whose wait for the quorum was cancelled on the server is visible there, and can still become void.
//!
//! The law **no read is void** then needs the endpoints to begin no transaction on the writer, until that commit stands.

use std::sync::atomic::Ordering;

use synapse_engine_failover::Server;
use synapse_wal_types::Lsn;
use tokio::time::{sleep, timeout};

use crate::Writer;

impl Writer {
    /// Such a commit may be visible. Reports say from now on that the writer's gate is closing.
    pub(crate) fn note_exposed(&self) {
        if self.write_gate().is_some() {
            self.exposed.send_modify(|count| *count += 1);
            self.announce();
        }
    }

    pub(crate) async fn watch_exposed(&self) {
        let mut exposed = self.exposed.subscribe();
        while let Ok(noted) = exposed.wait_for(|count| *count > 0).await.map(|count| *count) {
            let gate = self.write_gate();
            if let Some(gate) = gate {
                tokio::select! {
                    () = gate.until_shut() => {}
                    () = self.until_all_stand() => {}
                }
            }
            self.exposed.send_modify(|count| *count -= noted);
            self.announce();
        }
    }

    /// Waits until a quorum has all provisional commits that the server has made so far.
    async fn until_all_stand(&self) {
        let mut failing = crate::failing::Failing::default();
        loop {
            let read = self.committed().await;
            let is_read = read.is_ok();
            failing.note("see what has committed", read);
            if is_read {
                break;
            }
            sleep(self.tick()).await;
        }
        let last = Lsn(self.shared.stream.provisional.load(Ordering::SeqCst));
        let mut fates = self.shared.fates.subscribe();
        while self.shared.standing() < last {
            // The term may end without a word about fates.
            timeout(self.tick(), fates.changed()).await.ok();
        }
    }
}
