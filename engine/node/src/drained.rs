//! Refuses the application's writes as long as this node is drained.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_context::error::Error;

use crate::daemon::Daemon;

/// The pause before an attempt that has failed is repeated.
const AGAIN: Duration = Duration::from_secs(1);

/// Does what the members have agreed on for this node, until the daemon stops. A node that begins takes writes, so this runs
/// once it has joined.
pub(crate) fn run(daemon: Arc<Daemon>) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let shared = &daemon.shared;
        let mut drained = daemon.membership.drained();
        let mut refuses = false;
        loop {
            let wanted = *drained.borrow_and_update();
            if wanted != refuses {
                let done = if wanted {
                    daemon.refuse_writes().await
                } else {
                    daemon.allow_writes().await
                };
                match done {
                    Ok(()) => refuses = wanted,
                    Err(error) => {
                        tracing::warn!(%error, wanted, "cannot change yet whether this node refuses writes; retrying")
                    }
                }
            }
            let settled = wanted == refuses;
            tokio::select! {
                () = shared.shutdown.cancelled() => return Ok(()),
                // The sending half lives as long as the daemon.
                _ = drained.changed() => {}
                () = tokio::time::sleep(AGAIN), if !settled => {}
            }
        }
    })
}
