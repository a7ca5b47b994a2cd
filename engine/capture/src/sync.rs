//! journal -> durable: one fsync for everything that came meanwhile. Then the slot may be confirmed.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_context::error::Error;
use synapse_engine_context::messages;
use synapse_engine_context::positions::Positions;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::stream::lock;
use synapse_engine_journal::Log;
use synapse_engine_replication::Progress;
use synapse_wal_types::Lsn;

/// The pause between two rounds, unless somebody waits for one. Each fsync competes with the server's own commits for
/// the disk. Shipping and applying do not wait for it, as a rule.
const PAUSE: Duration = Duration::from_millis(20);

/// Makes logs durable until the daemon stops.
///
/// # Errors
/// When a log fails. It is then unknown what is durable, and the daemon has to open its journal again.
pub fn run(shared: Arc<Shared>) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let mut dirty = shared.logs.dirty.subscribe();
        loop {
            tokio::select! {
                changed = dirty.changed() => if changed.is_err() { return Ok(()) },
                () = shared.shutdown.cancelled() => {
                    round(&shared).await?;
                    return Ok(());
                }
            }
            round(&shared).await?;
            tokio::select! {
                () = tokio::time::sleep(PAUSE) => {}
                () = shared.logs.sync_now.notified() => {}
                () = shared.shutdown.cancelled() => {}
            }
        }
    })
}

async fn round(shared: &Arc<Shared>) -> Result<(), Error> {
    let mut progress = None;
    // Our own log comes last, because its progress counts what was applied of the others.
    let mut logs = shared.logs.journal.open_logs();
    logs.sort_by_key(|(origin, _)| *origin == shared.me);
    for (origin, log) in logs {
        if log.end() <= shared.logs.durable.borrow().get(origin) && origin != shared.me {
            continue;
        }
        let task = Arc::clone(shared);
        let task = tokio::task::spawn_blocking(move || make_durable(&task, &log));
        let (end, own) = task.await.expect("syncing a log does not panic")?;
        progress = own.or(progress);
        shared
            .logs
            .durable
            .send_if_modified(|durable| durable.advance(origin, end));
        if origin == shared.me {
            shared.logs.allow_shipping(end);
        }
    }
    if let Some(progress) = progress {
        let captured = progress.captured;
        if let Some(kernel) = shared.stream.kernel() {
            lock(&kernel).progress_durable(&progress);
        }
        shared.stream.confirmed.send_if_modified(|confirmed| {
            let moves = captured > *confirmed;
            *confirmed = captured.max(*confirmed);
            moves
        });
    }
    if cfg!(debug_assertions) {
        let positions = Positions::now(shared)?;
        assert!(positions.are_in_order(), "{positions:?}");
    }
    Ok(())
}

/// Makes a log durable. Returns its durable end, and the progress that was written with it.
fn make_durable(shared: &Shared, log: &Log) -> Result<(Lsn, Option<Progress>), Error> {
    let mut written = None;
    if log.origin() == shared.me {
        let now = shared
            .stream
            .kernel()
            .map(|kernel| lock(&kernel).stamper().state().clone());
        let mut own = shared.logs.progress.lock().expect(UNPOISONED);
        if !own.within_parts
            && let Some(progress) = own.due(now, shared.me)
        {
            // The progress counts transactions of peers as applied. Their logs must be durable first: otherwise a crash
            // could lose these transactions while the progress survives.
            for (origin, applied) in progress.applied.iter() {
                // Removed members have no log any more.
                if let Some(of_peer) = shared.logs.journal.existing(origin)
                    && of_peer.durable() < applied.min(of_peer.end())
                {
                    of_peer.sync()?;
                }
            }
            match log.append_progress(progress.captured, &messages::encode(&progress)) {
                Ok(()) => {
                    own.written = Some(progress.clone());
                    written = Some(progress);
                }
                // The log is unchanged. Each round of pruning wakes the syncer, which tries again.
                Err(error) if error.is_disk_full() => own.latest = Some(progress),
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok((log.sync()?, written))
}
