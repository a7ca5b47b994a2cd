//! Counts which of this node's transactions a quorum has. Capture tells the server, which lets the commits return.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use synapse_engine_cluster::succession::{half, quorum, reached_by};
use synapse_engine_cluster::terms::Certain;
use synapse_engine_identity::Origin;
use synapse_engine_local::config::endpoint::Quorum;
use synapse_engine_local::error::Error;
use synapse_engine_local::peer::SPARE_REST;
use synapse_engine_local::provisional::OwnTerm;
use synapse_engine_local::stream::AtQuorum;
use synapse_wal_types::Lsn;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::Writer;
use crate::lease::PATIENCE;
use crate::messages::Question;

/// Questions that are open to one peer. A commit need not wait for the answer about an earlier one.
const OPEN_MAX: usize = 8;
/// A commit that waits keeps its row locks. The applier may need them, while a commit on its origin waits for the applier.
const BLOCKS_APPLIER: &str = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep') AND EXISTS (SELECT FROM pg_stat_activity \
    WHERE usename = session_user AND datname = current_database() AND application_name LIKE 'synapsed %' AND wait_event_type = 'Lock')";

#[derive(Debug, Default)]
pub(crate) struct Count {
    peers: BTreeMap<Origin, AtQuorum>,
    held: AtQuorum,
    /// Up to here `remote_apply` is content with what is durable.
    excused: Lsn,
    /// Since when a transaction waits, while nothing has moved.
    pub(crate) stuck: Option<Instant>,
    /// Commits do not wait.
    pub(crate) degraded: bool,
}

impl Writer {
    /// How many nodes make a quorum now.
    pub(crate) fn quorum_size(&self) -> usize {
        let wanted = self.config.quorum_size.map_or(0, |size| size.get().into());
        let members = self.shared.members();
        // A node offers its own stream only when it is filled. Its snapshot waits for open commits, so these must not wait for it.
        let is_joining = |origin: &Origin| {
            let peers = self.shared.peers();
            let beat = peers.get(&origin.node).and_then(|peer| peer.beat.as_ref());
            beat.is_some_and(|(beat, _)| beat.from.iter().all(|(of, _)| of != origin))
        };
        let filled = members.count() - members.origins().filter(is_joining).count();
        quorum(filled, self.shared.drained.borrow().len(), wanted).max(half(members.count()))
    }

    pub(crate) async fn count_quorum(self: &Arc<Self>) {
        loop {
            let members: Vec<Origin> = self.shared.members().origins().collect();
            self.state().quorum.peers.retain(|peer, _| members.contains(peer));
            let mut tasks = JoinSet::new();
            for peer in members.iter().filter(|peer| **peer != self.shared.me) {
                tasks.spawn(Arc::clone(self).ask_durable(*peer));
                tasks.spawn(Arc::clone(self).ask_applied(*peer));
            }
            while self.shared.members().origins().eq(members.iter().copied()) {
                if let Err(error) = self.watch_waits().await {
                    tracing::debug!(%error, "cannot look for commits that block the applier");
                }
            }
        }
    }

    fn count(&self, change: impl FnOnce(&mut Count)) {
        let size = self.quorum_size();
        let state = &mut *self.state();
        let count = &mut state.quorum;
        change(count);
        // This node's own server has flushed all that capture reads.
        let reached = |of: fn(&AtQuorum) -> Lsn| {
            reached_by(count.peers.values().map(of).chain([Lsn::MAX]), size).unwrap_or_default()
        };
        let (durable, applied) = (reached(|it| it.durable), reached(|it| it.applied));
        count.held = AtQuorum {
            durable,
            applied: applied.max(count.excused).min(durable),
        };
        let told = if count.degraded {
            AtQuorum {
                durable: Lsn::MAX,
                applied: Lsn::MAX,
            }
        } else {
            count.held
        };
        self.shared
            .stream
            .quorum
            .send_if_modified(|before| std::mem::replace(before, told) != told);
        // After a start only the metadata log tells whether this node was sealed.
        if let Some(OwnTerm { epoch, .. }) = self
            .shared
            .state()
            .term
            .filter(|term| [state.witness.epoch(), state.seen.0] == [term.epoch; 2])
        {
            let until = durable.min(*self.shared.logs.shippable.borrow());
            self.shared.hear_certain(self.shared.me, Certain { epoch, until });
        }
        self.held
            .send_if_modified(|before| std::mem::replace(before, durable) != durable);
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
                let question = Question::Hold {
                    server_run: self.server_run(),
                    until,
                };
                open.push(async move { this.ask::<Lsn>(peer, &question, PATIENCE).await });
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
                    self.count(|count| count.peers.entry(peer).or_default().durable = held);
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
            let question = Question::Applied(Lsn(applied.0 + 1), self.certain(self.shared.me));
            let answer = self.ask(peer, &question, PATIENCE).await;
            applied = applied.max(answer.clone().unwrap_or_default());
            self.count(|count| count.peers.entry(peer).or_default().applied = applied);
            if answer.is_err() || !self.is_synchronous() {
                sleep(self.tick()).await;
            }
        }
    }

    /// Watches for one tick whether the quorum moves.
    async fn watch_waits(&self) -> Result<(), Error> {
        let (last, before) = (self.applied().get(self.shared.me), self.state().quorum.held);
        sleep(self.tick()).await;
        let held = self.state().quorum.held;
        let awaited = |at: AtQuorum| {
            if self.config.quorum == Quorum::Applied {
                at.applied
            } else {
                at.durable
            }
        };
        let waits = self.is_synchronous() && awaited(held) < last;
        self.count(|count| {
            count.stuck = (waits && awaited(held) == awaited(before)).then(|| count.stuck.unwrap_or_else(Instant::now));
            let too_long = count
                .stuck
                .zip(self.config.quorum_degrade_after)
                .is_some_and(|(since, limit)| since.elapsed() >= limit);
            let degraded = too_long || count.degraded && waits;
            match (std::mem::replace(&mut count.degraded, degraded), degraded) {
                (false, true) => tracing::warn!("commits no longer wait for a quorum: quorum-degrade-after has passed"),
                (true, false) => tracing::info!("commits wait for a quorum again"),
                (false, false) | (true, true) => {}
            }
        });
        let lags = self.is_synchronous() && held.applied == before.applied && held.applied < before.durable;
        if lags && self.session().await?.query_one(BLOCKS_APPLIER, &[]).await?.try_get(0)? {
            self.deadlocks.fetch_add(1, Ordering::Relaxed);
            self.count(|count| count.excused = held.durable);
        }
        Ok(())
    }
}
