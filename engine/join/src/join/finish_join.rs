//! The end of joining: the journals have caught up with the copies.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_context::error::Error;
use synapse_engine_context::server::Phase;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_context::state::Join;
use synapse_engine_context::stream::lock;
use synapse_engine_identity::VersionVector;
use synapse_wal_retry::Failures;
use tokio_util::sync::CancellationToken;

/// The longest pause before the progress is checked again, or a failed attempt is repeated.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Ends joining once everything that the copies hold has also been applied from the journals. Returns then, or when
/// `stop` is cancelled.
pub fn finish_join(shared: Arc<Shared>, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut applier_wakeup = shared.applier_wakeup.subscribe();
        let mut failures = Failures::to("finish joining");
        loop {
            applier_wakeup.borrow_and_update();
            let Some(copied) = shared.joining.copied() else { return };
            let arrived = shared
                .stream
                .kernel()
                .is_some_and(|kernel| lock(&kernel).lacks(&copied.target).is_none());
            if arrived && shared.server.phase() == Phase::Copying {
                match joined(&shared).await {
                    Ok(()) => return,
                    Err(error) => {
                        failures.add(&error);
                        shared
                            .joining
                            .change(|progress| progress.waits = Some(error.to_string()));
                    }
                }
            } else {
                shared
                    .joining
                    .change(|progress| progress.waits = Some(behind(&shared, &copied.target)));
            }
            tokio::select! {
                () = stop.cancelled() => return,
                _ = applier_wakeup.changed() => {}
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    })
}

fn behind(shared: &Shared, target: &VersionVector) -> String {
    let Some(kernel) = shared.stream.kernel() else {
        return "reads this node's own stream".to_owned();
    };
    let kernel = lock(&kernel);
    kernel.lacks(target).map_or_else(
        || "the journals have caught up with the copy".to_owned(),
        |(origin, lsn)| {
            let at = kernel.frontier().get(origin);
            format!("follows the journal of {origin}, now at {at}, up to {lsn}")
        },
    )
}

async fn joined(shared: &Arc<Shared>) -> Result<(), Error> {
    // From here on applications may write: their transactions have seen everything that the copies hold.
    let mut client = sql::connect(shared, "join").await?;
    super::whole::begins(&client).await?;
    synapse_engine_setup::lower_fence(&mut client).await?;
    shared.change_state(|state| state.join = Join::Joined { whole_for: None })?;
    shared.joining.change(|progress| *progress = super::Progress::default());
    shared.server.enter(Phase::Streaming);
    shared.wake_applier();
    tracing::info!("joined: this node has applied everything that the copy contains");
    Ok(())
}
