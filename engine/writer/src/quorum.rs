//! Asks the peers what they have of this node's transactions. The protocol counts the answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use synapse_engine_context::config::endpoint::Quorum;
use synapse_engine_context::peer::SPARE_REST;
use synapse_engine_failover::quorum::{self, count};
use synapse_engine_failover::{Clock, DISK_TIMEOUT, Host, Journal};
use synapse_engine_identity::Origin;
use synapse_wal_retry::Failures;
use synapse_wal_types::Lsn;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::host::FailoverHost;
use crate::messages::PeerRequest;
use crate::term;

/// Questions that are open to one peer. A commit need not wait for the answer about an earlier one.
const OPEN_MAX: usize = 8;
/// A commit that waits keeps its row locks. The applier may need them, while a commit on its origin waits for the applier.
const BLOCKS_APPLIER: &str = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep') AND EXISTS (SELECT FROM pg_stat_activity \
    WHERE usename = session_user AND datname = current_database() AND application_name LIKE 'synapsed %' AND wait_event_type = 'Lock')";

/// Counts the quorum of this node's commits. `deadlocks` says how often commits were let go without `remote_apply`.
pub(crate) async fn run(host: &Arc<FailoverHost>, deadlocks: &AtomicU64) {
    let local = &*host.local;
    let mut failures = Failures::to("look for commits that block the applier").if_lasting();
    loop {
        let members: Vec<Origin> = local.shared.members().origins().collect();
        let mut tasks = JoinSet::new();
        for peer in members.iter().filter(|peer| **peer != local.shared.me) {
            tasks.spawn(ask_durable(Arc::clone(host), *peer));
            tasks.spawn(ask_applied(Arc::clone(host), *peer));
        }
        while local.shared.members().origins().eq(members.iter().copied()) {
            failures.note(watch_waits(host, deadlocks).await);
        }
    }
}

/// A peer whose answer comes after the quorum is *spare*: it is not made to sync for each commit.
async fn ask_durable(host: Arc<FailoverHost>, peer: Origin) {
    let (host, local) = (&*host, &*host.local);
    let (mut shippable, mut open) = (local.shared.logs.shippable.subscribe(), FuturesUnordered::new());
    let (mut held, mut asked, mut is_spare) = (Lsn::ZERO, Lsn::ZERO, false);
    loop {
        local
            .shared
            .peers()
            .entry(peer.node)
            .and_modify(|peer| peer.is_spare = is_spare);
        let until = *shippable.borrow_and_update();
        let has_room = !is_spare && open.len() < if local.is_synchronous() { OPEN_MAX } else { 1 };
        if has_room && until > held.max(local.shared.state().start) && (until > asked || open.is_empty()) {
            open.push(quorum::ask(host, peer, until));
            asked = until;
        }
        tokio::select! {
            _ = shippable.changed(), if !is_spare => {}
            () = until_needed(host, held), if is_spare => is_spare = false,
            Some(answer) = open.next() => {
                if let Some(&more) = answer.as_ref().ok().filter(|more| **more > held) {
                    let may_rest = local.is_synchronous() && local.config.quorum == Quorum::Durable;
                    (held, is_spare) = (more, may_rest && more <= *host.positions.held.borrow());
                }
                count(host, |count| count.stored(peer, held));
                if answer.is_err() && open.is_empty() || !local.is_synchronous() {
                    sleep(local.tick()).await;
                }
            }
        }
    }
}

/// Waits until a spare peer that has `held` is to be asked again: the others are late with a commit, or a tick has passed.
async fn until_needed(host: &FailoverHost, held: Lsn) {
    let (mut shippable, began) = (host.local.shared.logs.shippable.subscribe(), Instant::now());
    while let Ok(until) = shippable.wait_for(|until| *until > held).await.map(|until| *until) {
        sleep(SPARE_REST).await;
        if *host.positions.held.borrow() < until || began.elapsed() > host.local.tick() {
            return;
        }
    }
}

async fn ask_applied(host: Arc<FailoverHost>, peer: Origin) {
    let (host, local) = (&*host, &*host.local);
    let (mut shippable, mut applied) = (local.shared.logs.shippable.subscribe(), Lsn::ZERO);
    let mut held = host.positions.held.subscribe();
    while shippable.wait_for(|until| *until > applied).await.is_ok() {
        // The peer applies a provisional commit only when the question says that a quorum has it.
        let is_provisional = local.shared.stream.provisional.load(Ordering::SeqCst) > applied.0;
        if is_provisional && held.wait_for(|held| *held > applied).await.is_err() {
            return;
        }
        let question = PeerRequest::Applied(Lsn(applied.0 + 1), term::certain(local, local.shared.me));
        let answer = host.ask(peer, &question, DISK_TIMEOUT).await;
        applied = applied.max(answer.clone().unwrap_or_default());
        count(host, |count| count.applied(peer, applied));
        if answer.is_err() || !local.is_synchronous() {
            sleep(local.tick()).await;
        }
    }
}

/// Watches for one tick whether the quorum moves.
async fn watch_waits(host: &FailoverHost, deadlocks: &AtomicU64) -> Result<(), Error> {
    let local = &*host.local;
    let last = host.applied().get(local.shared.me);
    let before = host.memory().lock().count().held();
    sleep(local.tick()).await;
    let (last, settings, now) = (local.is_synchronous().then_some(last), host.settings(), host.now());
    count(host, |count| count.watch(before, last, &settings, now));
    let held = host.memory().lock().count().held();
    let lags = local.is_synchronous() && held.applied == before.applied && held.applied < before.durable;
    let is_full = local.is_synchronous() && !local.shared.logs.limit_allows_more();
    let blocks_peer = local.shared.stream.blocks_peer.swap(false, Ordering::Relaxed);
    if !(lags || is_full) || !(blocks_peer || local.value(BLOCKS_APPLIER).await?) {
        return Ok(());
    }
    local.shared.logs.note_blocked_applier();
    if lags {
        deadlocks.fetch_add(1, Ordering::Relaxed);
        count(host, |count| count.excuse(held.durable));
    }
    Ok(())
}
