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
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::host::FailoverHost;
use crate::local::Local;
use crate::messages::PeerRequest;

/// Questions that are open to one peer. A commit need not wait for the answer about an earlier one.
const OPEN_MAX: usize = 8;
/// A commit that waits keeps its row locks. The applier may need them, while a commit on its origin waits for the applier.
const BLOCKS_APPLIER: &str = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep') AND EXISTS (SELECT FROM pg_stat_activity \
    WHERE usename = session_user AND datname = current_database() AND application_name LIKE 'synapsed %' AND wait_event_type = 'Lock')";

/// The task that counts the quorum of this node's commits.
#[derive(Debug)]
pub(crate) struct QuorumCount {
    host: Arc<FailoverHost>,
    local: Arc<Local>,
    /// How far a quorum has this node's stream on disk.
    held: watch::Sender<Lsn>,
    deadlocks: AtomicU64,
}

impl QuorumCount {
    pub(crate) fn new(host: &Arc<FailoverHost>) -> Self {
        QuorumCount {
            host: Arc::clone(host),
            local: Arc::clone(&host.local),
            held: host.positions.held.clone(),
            deadlocks: AtomicU64::new(0),
        }
    }

    /// How often commits were let go without `remote_apply`, to end a deadlock between nodes.
    pub(crate) fn deadlocks(&self) -> u64 {
        self.deadlocks.load(Ordering::Relaxed)
    }

    pub(crate) async fn run(self: &Arc<Self>) {
        let mut failures = Failures::to("look for commits that block the applier").if_lasting();
        loop {
            let members: Vec<Origin> = self.local.shared.members().origins().collect();
            let mut tasks = JoinSet::new();
            for peer in members.iter().filter(|peer| **peer != self.local.shared.me) {
                tasks.spawn(Arc::clone(self).ask_durable(*peer));
                tasks.spawn(Arc::clone(self).ask_applied(*peer));
            }
            while self.local.shared.members().origins().eq(members.iter().copied()) {
                failures.note(self.watch_waits().await);
            }
        }
    }

    /// A peer whose answer comes after the quorum is *spare*: it is not made to sync for each commit.
    async fn ask_durable(self: Arc<Self>, peer: Origin) {
        let (mut shippable, mut open) = (self.local.shared.logs.shippable.subscribe(), FuturesUnordered::new());
        let (host, mut held, mut asked, mut is_spare) = (&*self.host, Lsn::ZERO, Lsn::ZERO, false);
        loop {
            self.local
                .shared
                .peers()
                .entry(peer.node)
                .and_modify(|peer| peer.is_spare = is_spare);
            let until = *shippable.borrow_and_update();
            let has_room = !is_spare && open.len() < if self.local.is_synchronous() { OPEN_MAX } else { 1 };
            if has_room && until > held.max(self.local.shared.state().start) && (until > asked || open.is_empty()) {
                open.push(quorum::ask(host, peer, until));
                asked = until;
            }
            tokio::select! {
                _ = shippable.changed(), if !is_spare => {}
                () = self.until_needed(held), if is_spare => is_spare = false,
                Some(answer) = open.next() => {
                    if let Some(&more) = answer.as_ref().ok().filter(|more| **more > held) {
                        let may_rest = self.local.is_synchronous() && self.local.config.quorum == Quorum::Durable;
                        (held, is_spare) = (more, may_rest && more <= *self.held.borrow());
                    }
                    count(host, |count| count.stored(peer, held));
                    if answer.is_err() && open.is_empty() || !self.local.is_synchronous() {
                        sleep(self.local.tick()).await;
                    }
                }
            }
        }
    }

    /// Waits until a spare peer that has `held` is to be asked again: the others are late with a commit, or a tick has passed.
    async fn until_needed(&self, held: Lsn) {
        let (mut shippable, began) = (self.local.shared.logs.shippable.subscribe(), Instant::now());
        while let Ok(until) = shippable.wait_for(|until| *until > held).await.map(|until| *until) {
            sleep(SPARE_REST).await;
            if *self.held.borrow() < until || began.elapsed() > self.local.tick() {
                return;
            }
        }
    }

    async fn ask_applied(self: Arc<Self>, peer: Origin) {
        let (mut shippable, mut applied) = (self.local.shared.logs.shippable.subscribe(), Lsn::ZERO);
        let mut held = self.held.subscribe();
        while shippable.wait_for(|until| *until > applied).await.is_ok() {
            // The peer applies a provisional commit only when the question says that a quorum has it.
            let is_provisional = self.local.shared.stream.provisional.load(Ordering::SeqCst) > applied.0;
            if is_provisional && held.wait_for(|held| *held > applied).await.is_err() {
                return;
            }
            let question = PeerRequest::Applied(Lsn(applied.0 + 1), self.host.terms.certain(self.local.shared.me));
            let answer = self.host.peers().ask(peer, &question, DISK_TIMEOUT).await;
            applied = applied.max(answer.clone().unwrap_or_default());
            count(&*self.host, |count| count.applied(peer, applied));
            if answer.is_err() || !self.local.is_synchronous() {
                sleep(self.local.tick()).await;
            }
        }
    }

    async fn blocks_applier(&self) -> Result<bool, Error> {
        Ok(self
            .local
            .session()
            .await?
            .query_one(BLOCKS_APPLIER, &[])
            .await?
            .try_get(0)?)
    }

    /// Watches for one tick whether the quorum moves.
    async fn watch_waits(&self) -> Result<(), Error> {
        let last = self.host.applied().get(self.local.shared.me);
        let before = self.host.memory().lock().count().held();
        sleep(self.local.tick()).await;
        let (last, settings, now) = (
            self.local.is_synchronous().then_some(last),
            self.host.settings(),
            self.host.now(),
        );
        count(&*self.host, |count| count.watch(before, last, &settings, now));
        let held = self.host.memory().lock().count().held();
        let lags = self.local.is_synchronous() && held.applied == before.applied && held.applied < before.durable;
        let is_full = self.local.is_synchronous() && !self.local.shared.logs.limit_allows_more();
        let blocks_peer = self.local.shared.stream.blocks_peer.swap(false, Ordering::Relaxed);
        if !(lags || is_full) || !(blocks_peer || self.blocks_applier().await?) {
            return Ok(());
        }
        self.local.shared.logs.note_blocked_applier();
        if lags {
            self.deadlocks.fetch_add(1, Ordering::Relaxed);
            count(&*self.host, |count| count.excuse(held.durable));
        }
        Ok(())
    }
}
