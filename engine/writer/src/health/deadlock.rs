//! Ends the deadlock between a commit and capture.
//!
//! To print a row value, the server locks the type's relation. A transaction that has made or changed the type holds that lock
//! until capture has acknowledged its commit. So its wait is cancelled. An endpoint then waits again, without the locks.

use std::convert::Infallible;
use std::time::Duration;

use synapse_engine_context::idle::next_tick;
use synapse_engine_context::sql;
use synapse_wal_retry::Failures;
use tokio::time::sleep;

use crate::error::Error;
use crate::health::Health;
use crate::health::stall::Stall;
use crate::local::Local;

/// All commits that wait for a quorum may stall for so long.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Frees capture, and looks for a [`Stall`].
pub(crate) async fn run(local: &Local, health: &Health) {
    let mut failures = Failures::to("look for commits that block capture");
    loop {
        sleep(POLL_INTERVAL).await;
        if local.is_synchronous() {
            let Err(error) = watch_capture(local, health).await;
            health.impairments().stall = None;
            failures.add(&error);
            sleep(10 * POLL_INTERVAL).await;
        }
    }
}

/// The watch has a session of its own, because the shared one may wait for the same lock.
async fn watch_capture(local: &Local, health: &Health) -> Result<Infallible, Error> {
    let session = sql::connect(&local.shared, "deadlocks").await?;
    let free = session.prepare("SELECT synapse.free_capture($1)").await?;
    let waits = Stall::prepare(&session).await?;
    loop {
        for row in session.query(&free, &[&&local.shared.schema.key[..]]).await? {
            tracing::info!(
                pid = row.try_get::<_, i32>(0)?,
                "cancelled the wait of a commit for its quorum, because capture needs one of its locks"
            );
        }
        Stall::look(&local.shared, health, &session, &waits).await?;
        next_tick(POLL_INTERVAL).await;
    }
}
