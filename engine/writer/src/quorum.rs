//! Asks the peers what they have of this node's transactions. The protocol counts the answers.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use synapse_engine_failover::quorum::{self, count};
use synapse_engine_failover::{Clock, DISK_TIMEOUT, Host, Journal};
use synapse_engine_identity::Origin;
use synapse_engine_local::config::endpoint::Quorum;
use synapse_engine_local::error::Error;
use synapse_engine_local::peer::SPARE_REST;
use synapse_wal_types::Lsn;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::Writer;
use crate::failing::Failing;
use crate::messages::WriterRequest;

/// Questions that are open to one peer. A commit need not wait for the answer about an earlier one.
const OPEN_MAX: usize = 8;
/// A commit that waits keeps its row locks. The applier may need them, while a commit on its origin waits for the applier.
const BLOCKS_APPLIER: &str = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep') AND EXISTS (SELECT FROM pg_stat_activity \
    WHERE usename = session_user AND datname = current_database() AND application_name LIKE 'synapsed %' AND wait_event_type = 'Lock')";

impl Writer {
    pub(crate) async fn count_quorum(self: &Arc<Self>) {
        let mut failing = Failing::default();
        loop {
            let members: Vec<Origin> = self.shared.members().origins().collect();
            let mut tasks = JoinSet::new();
            for peer in members.iter().filter(|peer| **peer != self.shared.me) {
                tasks.spawn(Arc::clone(self).ask_durable(*peer));
                tasks.spawn(Arc::clone(self).ask_applied(*peer));
            }
            while self.shared.members().origins().eq(members.iter().copied()) {
                failing.note("look for commits that block the applier", self.watch_waits().await);
            }
        }
    }

    pub(crate) fn is_synchronous(&self) -> bool {
        self.shared.stream.synchronous.load(Ordering::Relaxed)
    }

    /// A peer whose answer comes after the quorum is *spare*: it is not made to sync for each commit.
    async fn ask_durable(self: Arc<Self>, peer: Origin) {
        let (mut shippable, mut open) = (self.shared.logs.shippable.subscribe(), FuturesUnordered::new());
        let (this, mut held, mut asked, mut is_spare) = (&*self, Lsn::ZERO, Lsn::ZERO, false);
        loop {
            self.shared
                .peers()
                .entry(peer.node)
                .and_modify(|peer| peer.is_spare = is_spare);
            let until = *shippable.borrow_and_update();
            let has_room = !is_spare && open.len() < if self.is_synchronous() { OPEN_MAX } else { 1 };
            if has_room && until > held.max(self.shared.state().start) && (until > asked || open.is_empty()) {
                open.push(quorum::ask(this, peer, until));
                asked = until;
            }
            tokio::select! {
                _ = shippable.changed(), if !is_spare => {}
                () = self.until_needed(held), if is_spare => is_spare = false,
                Some(answer) = open.next() => {
                    if let Some(&more) = answer.as_ref().ok().filter(|more| **more > held) {
                        let may_rest = self.is_synchronous() && self.config.quorum == Quorum::Durable;
                        (held, is_spare) = (more, may_rest && more <= *self.held.borrow());
                    }
                    count(this, |count| count.stored(peer, held));
                    if answer.is_err() && open.is_empty() || !self.is_synchronous() {
                        sleep(self.tick()).await;
                    }
                }
            }
        }
    }

    /// Waits until a spare peer that has `held` is to be asked again: the others are late with a commit, or a tick has passed.
    async fn until_needed(&self, held: Lsn) {
        let (mut shippable, began) = (self.shared.logs.shippable.subscribe(), Instant::now());
        while let Ok(until) = shippable.wait_for(|until| *until > held).await.map(|until| *until) {
            sleep(SPARE_REST).await;
            if *self.held.borrow() < until || began.elapsed() > self.tick() {
                return;
            }
        }
    }

    async fn ask_applied(self: Arc<Self>, peer: Origin) {
        let (mut shippable, mut applied) = (self.shared.logs.shippable.subscribe(), Lsn::ZERO);
        let mut held = self.held.subscribe();
        while shippable.wait_for(|until| *until > applied).await.is_ok() {
            // The peer applies a provisional commit only when the question says that a quorum has it.
            let is_provisional = self.shared.stream.provisional.load(Ordering::SeqCst) > applied.0;
            if is_provisional && held.wait_for(|held| *held > applied).await.is_err() {
                return;
            }
            let question = WriterRequest::Applied(Lsn(applied.0 + 1), self.certain(self.shared.me));
            let answer = self.ask(peer, &question, DISK_TIMEOUT).await;
            applied = applied.max(answer.clone().unwrap_or_default());
            count(&*self, |count| count.applied(peer, applied));
            if answer.is_err() || !self.is_synchronous() {
                sleep(self.tick()).await;
            }
        }
    }

    async fn blocks_applier(&self) -> Result<bool, Error> {
        Ok(self.session().await?.query_one(BLOCKS_APPLIER, &[]).await?.try_get(0)?)
    }

    /// Watches for one tick whether the quorum moves.
    async fn watch_waits(&self) -> Result<(), Error> {
        let last = self.applied().get(self.shared.me);
        let before = self.memory.lock().count().held();
        sleep(self.tick()).await;
        let (last, settings, now) = (self.is_synchronous().then_some(last), self.settings(), self.now());
        count(self, |count| count.watch(before, last, &settings, now));
        let held = self.memory.lock().count().held();
        let lags = self.is_synchronous() && held.applied == before.applied && held.applied < before.durable;
        let is_full = self.is_synchronous() && !self.shared.logs.limit_allows_more();
        let blocks_peer = self.shared.stream.blocks_peer.swap(false, Ordering::Relaxed);
        if !(lags || is_full) || !(blocks_peer || self.blocks_applier().await?) {
            return Ok(());
        }
        self.shared.logs.note_blocked_applier();
        if lags {
            self.deadlocks.fetch_add(1, Ordering::Relaxed);
            count(self, |count| count.excuse(held.durable));
        }
        Ok(())
    }
}
