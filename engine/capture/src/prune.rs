//! Forgets what every node has applied, in the registers and in the journals of all origins.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_context::error::Error;
use synapse_engine_context::feeds;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{Origin, VersionVector};
use synapse_engine_journal::Log;
use synapse_engine_replication::{JournalBytes, Overdraft, Report};
use synapse_wal_retry::Schedule;
use synapse_wal_types::Lsn;

/// The pause between two rounds. Journals are removed in segments of many megabytes, so more frequent rounds gain
/// nothing.
const PERIOD: Duration = Duration::from_secs(1);

/// Prunes until the daemon stops.
pub fn run(shared: Arc<Shared>) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let mut overdraft = Overdraft::default();
        let mut schedule = Schedule::every(PERIOD).until(&shared.shutdown);
        while schedule.wait().await {
            let Some(kernel) = shared.stream.kernel() else { continue };
            let _pruning = shared.logs.pruning.lock().await;
            let mut prunable = Vec::new();
            {
                let mut kernel = lock(&kernel);
                let logs = shared.logs.journal.open_logs();
                let origins: Vec<_> = logs.iter().map(|(origin, _)| *origin).collect();
                kernel.prune(&origins);
                prunable.extend(
                    logs.into_iter()
                        .map(|(origin, log)| (origin, log, kernel.prunable(origin))),
                );
            }
            // The syncer makes the kernel's new state durable. What that allows to be removed is removed in a later round.
            shared.logs.wake_syncer();
            let floors = feeds_to_keep(&shared, &prunable);
            for (origin, log, lsn) in prunable {
                // Peers pass over a void commit before this node has taken it back.
                let standing = if origin == shared.me {
                    shared.standing()
                } else {
                    Lsn::MAX
                };
                let lsn = lsn
                    .min(log.durable())
                    .min(standing)
                    .min(feeds::floor_of(&floors, origin));
                let pruned = tokio::task::spawn_blocking(move || log.prune_below(lsn));
                let bytes = pruned.await.expect("pruning a log does not panic")?;
                if bytes > 0 {
                    tracing::debug!(%origin, bytes, "pruned the journal");
                    shared.wake_applier();
                }
            }
            let applied = lock(&kernel).stamper().state().applied.clone();
            overdraw(&shared, &mut overdraft, applied);
        }
        Ok(())
    })
}

/// The law **a feed never stops writes**. When the journal is three quarters full, it gives up the feed that keeps the most, if that is an
/// eighth of it.
fn feeds_to_keep(shared: &Shared, prunable: &[(Origin, Arc<Log>, Lsn)]) -> BTreeMap<String, VersionVector> {
    let (mut floors, journal) = (feeds::floors(shared), &shared.logs.journal);
    let is_tight = journal.bytes() >= journal.limit_bytes() / 4 * 3 || journal.space().is_full();
    let limit = journal.limit_bytes().min(journal.bytes()) / 8;
    let kept_by = |floor: &VersionVector| -> u64 {
        let kept = |(origin, log, lsn): &(Origin, Arc<Log>, Lsn)| {
            log.bytes_below(*lsn)
                .saturating_sub(log.bytes_below(floor.get(*origin)))
        };
        prunable.iter().map(kept).sum()
    };
    let kept = floors
        .iter()
        .filter(|_| is_tight)
        .map(|(feed, floor)| (kept_by(floor), feed.clone()));
    if let Some((bytes, feed)) = kept.max().filter(|(bytes, _)| *bytes > limit) {
        tracing::warn!(
            feed,
            bytes,
            "the journal is near its limit, and no longer keeps the changes of a feed"
        );
        floors.remove(&feed);
        shared.logs.given_up_feeds.send_modify(|all| all.extend([feed]));
    }
    floors
}

/// Lets capture go on over the journal's limit, if waiting cannot bring room.
fn overdraw(shared: &Shared, overdraft: &mut Overdraft, applied: VersionVector) {
    let (logs, journal) = (&shared.logs, &shared.logs.journal);
    let written = logs.progress.lock().expect(UNPOISONED).written.clone();
    let (Some(written), Some(own)) = (written, journal.existing(shared.me)) else {
        return;
    };
    let mut reports: Vec<Report> = {
        let peers = shared.peers();
        let heartbeats = peers.values().filter_map(|peer| peer.beat.as_ref()?.0.stamper.as_ref());
        heartbeats.map(|it| Report::of_peer(it, &applied)).collect()
    };
    reports.push(Report {
        origin: shared.me,
        journalled: written.last_txn,
        applied,
    });
    let bytes = JournalBytes {
        own: own.bytes(),
        all: journal.bytes(),
        limit: journal.limit_bytes(),
    };
    if logs.blocks_applier.swap(false, Ordering::Relaxed) {
        overdraft.note_blocked_applier();
    }
    let ceiling_bytes = overdraft.ceiling_bytes(bytes, &shared.members(), &reports);
    if logs.ceiling_bytes.swap(ceiling_bytes, Ordering::Relaxed) < ceiling_bytes {
        tracing::info!(
            ceiling_bytes,
            "the journal is at its limit and waiting would bring no room; this node's log may grow beyond it"
        );
    }
}
