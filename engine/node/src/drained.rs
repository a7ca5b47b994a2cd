//! Refuses the application's writes as long as this node is drained.

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_context::error::Error;
use synapse_wal_retry::Failures;

use crate::daemon::Daemon;

/// The pause before an attempt that has failed is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Does what the members have agreed on for this node, until the daemon stops. A node that begins takes writes, so this runs
/// once it has joined.
pub(crate) async fn run(daemon: Arc<Daemon>) -> Result<(), Error> {
    let shared = &daemon.shared;
    let mut drained = daemon.membership.drained();
    let mut refuses = false;
    let mut failures = Failures::to("change whether this node refuses writes");
    loop {
        let wanted = *drained.borrow_and_update();
        if wanted != refuses {
            let done = if wanted {
                daemon.refuse_writes().await
            } else {
                daemon.allow_writes().await
            };
            if failures.note(done).is_some() {
                refuses = wanted;
            }
        }
        let settled = wanted == refuses;
        tokio::select! {
            () = shared.shutdown.cancelled() => return Ok(()),
            // The sending half lives as long as the daemon.
            _ = drained.changed() => {}
            () = tokio::time::sleep(RETRY_DELAY), if !settled => {}
        }
    }
}
