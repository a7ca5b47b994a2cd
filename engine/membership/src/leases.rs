//! Takes a lease of the metadata log, and keeps it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_cluster::{Command, LeaseName, LeaseWatch, Reply};
use synapse_engine_metadata::Metadata;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::membership::{LOG_TIMEOUT, Membership};

/// For how long others wait for a holder that has fallen silent.
const VALID_MS: u32 = 3_000;
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// How often a waiting node looks whether the lease has run out.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A lease that is renewed until this is dropped. It may be lost before that, unnoticed: it orders nodes, and proves nothing.
#[derive(Debug)]
pub struct Held {
    _release: oneshot::Sender<()>,
}

impl Membership {
    /// Waits until this node has the lease, which needs a majority. `None` at once if the cluster has no metadata log.
    pub fn lease(&self, name: LeaseName) -> BoxFuture<'_, Option<Held>> {
        Box::pin(async move {
            let mut watch = LeaseWatch::default();
            loop {
                let log = self.open_log()?;
                let mut states = log.watch();
                states.mark_unchanged();
                let (state, now) = (self.state()?, self.shared.stream.clock.monotonic());
                if let Some(lease) = state.lease(&name) {
                    watch.observe(lease, now);
                }
                if let Some(seen) = watch.may_take(now) {
                    let take = Command::TakeLease {
                        lease: name.clone(),
                        by: self.shared.me,
                        seen,
                        valid_ms: VALID_MS,
                    };
                    if changes(&log, take).await {
                        let (_release, released) = oneshot::channel();
                        tokio::spawn(keep(log, name, seen.map_or(1, |(epoch, _)| epoch + 1), released));
                        return Some(Held { _release });
                    }
                }
                // A change or the time: the loop looks at both.
                let _ = timeout(POLL_INTERVAL, states.changed()).await;
            }
        })
    }
}

async fn keep(log: Arc<Metadata>, lease: LeaseName, epoch: u64, mut released: oneshot::Receiver<()>) {
    let mut renewal = 0;
    while timeout(RENEW_INTERVAL, &mut released).await.is_err() {
        renewal += 1;
        let lease = lease.clone();
        if !changes(&log, Command::RenewLease { lease, epoch, renewal }).await {
            return;
        }
    }
    changes(&log, Command::ReleaseLease { lease, epoch }).await;
}

async fn changes(log: &Metadata, command: Command) -> bool {
    let replies = log.propose(vec![command], LOG_TIMEOUT).await;
    let replies = replies.inspect_err(|error| tracing::debug!(%error, "the members have not agreed on a lease"));
    replies.is_ok_and(|replies| replies == [Reply::Changed])
}
