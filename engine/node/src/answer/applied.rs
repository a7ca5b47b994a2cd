use std::time::Duration;

use synapse_engine_context::messages::Answer;
use synapse_engine_context::peer::Peer;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{NodeId, Origin, VersionVector};
use tokio::time::{Instant, timeout_at};

/// How often the state is checked even without a wake-up, because not everything that ends the wait causes one.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until `wanted` is applied here and no re-check is pending, until something is blocked, or until the time runs
/// out.
pub(super) async fn applied(shared: &Shared, wanted: &VersionVector, patience_ms: u32) -> Answer {
    let asked = Instant::now();
    let deadline = asked + Duration::from_millis(u64::from(patience_ms));
    let mut applier_wakeup = shared.applier_wakeup.subscribe();
    if patience_ms > 0 {
        hurry(shared, asked.into_std());
    }
    loop {
        applier_wakeup.borrow_and_update();
        let (applied, rechecks) = now(shared);
        let schema = shared.schema.work.borrow().clone();
        let settled =
            !rechecks && !shared.is_in_doubt() && schema.is_done() && missing(shared, wanted, &applied).is_empty();
        let stands = stands(shared, wanted, &applied, asked.into_std());
        let stands = stands.or_else(|| Some(format!("{} {}", shared.me.node, schema.failure?)));
        let over = settled || stands.is_some() || shared.shutdown.is_cancelled();
        if over || Instant::now() >= deadline {
            return Answer::Applied {
                applied,
                settled,
                stands,
            };
        }
        // Woken, timed out or shutting down: the loop checks for all of these.
        let _ = timeout_at(deadline.min(Instant::now() + POLL_INTERVAL), applier_wakeup.changed()).await;
    }
}

/// Has blocked transactions retried soon, because the cause may have been removed a moment before.
fn hurry(shared: &Shared, now: std::time::Instant) {
    let mut peers = shared.peers();
    let stops = peers.values_mut().filter_map(|peer| peer.stop.as_mut());
    let stops = stops.map(|stop| stop.again.hurry(now)).count();
    drop(peers);
    if stops > 0 {
        shared.wake_applier();
    }
}

/// What is applied, and whether re-checks are pending. Only what capture has read in the stream counts: a transaction
/// whose marker has not been read may still need a re-check.
pub(super) fn now(shared: &Shared) -> (VersionVector, bool) {
    match shared.stream.kernel() {
        None => (VersionVector::new(), true),
        Some(kernel) => {
            let kernel = lock(&kernel);
            (
                kernel.stamper().state().applied.clone(),
                kernel.next_recheck().is_some(),
            )
        }
    }
}

/// The origins of which something is not applied here yet.
pub(super) fn missing(shared: &Shared, wanted: &VersionVector, applied: &VersionVector) -> Vec<Origin> {
    let lacks = wanted
        .iter()
        .filter(|(origin, lsn)| *origin != shared.me && applied.get(*origin) < *lsn);
    lacks.map(|(origin, _)| origin).collect()
}

/// What is blocked until an operator acts, so that the rest of `wanted` cannot be applied.
fn stands(
    shared: &Shared,
    wanted: &VersionVector,
    applied: &VersionVector,
    asked: std::time::Instant,
) -> Option<String> {
    let peers = shared.peers();
    let here = shared.me.node;
    // The transactions of a node that has not reported its position may be blocked as well.
    let unnamed = |node: &NodeId| wanted.iter().all(|(origin, _)| origin.node != *node);
    let stopped = peers.iter().find(|(node, peer)| peer.stop.is_some() && unnamed(node));
    let stopped = stopped.and_then(|(node, peer)| blocked(here, *node, peer, asked));
    stopped.or_else(|| {
        let missing = missing(shared, wanted, applied).into_iter();
        missing
            .map(|origin| origin.node)
            .find_map(|node| blocked(here, node, peers.get(&node)?, asked))
    })
}

/// Why nothing of `from` is applied at `here`, if that does not change by itself. Only failures and heartbeats since
/// `asked` count: the cause may have been removed, or the link resumed, a moment before.
fn blocked(here: NodeId, from: NodeId, peer: &Peer, asked: std::time::Instant) -> Option<String> {
    if let Some(stop) = peer.stop.as_ref().filter(|stop| stop.again.has_failed_since(asked)) {
        return Some(format!("{here} cannot apply {} of {from}: {}", stop.txn, stop.message));
    }
    if peer.beat.as_ref().is_some_and(|(beat, at)| beat.held && *at > asked) {
        return Some(format!("shipping from {from} to {here} is on hold"));
    }
    None
}

#[cfg(test)]
mod tests;
