//! The metadata log of a running daemon, and what follows from it.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_cluster::reconfiguration::Carryover;
use synapse_engine_cluster::{Command, State};
use synapse_engine_context::config::Config;
use synapse_engine_context::error::Error;
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::state::Join;
use synapse_engine_identity::{NodeId, Origin};
use synapse_engine_links::post::{Addressee, Post};
use synapse_engine_metadata::{Metadata, Timing};
use synapse_engine_transport::Keys;
use synapse_wal_retry::Failures;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::alike::Alike;
use crate::carrier::LogCarrier;
use crate::distance::{self, RoundTrips};
use crate::duties;
use crate::founding::{founding, removal};
use crate::messages::{Question, Removal, Reply, Standing, decode, encode};
use crate::oids::{self, Oids};
use crate::past::Past;
use crate::presence::{Health, Presence, TICK};
use crate::respondents::{Respondents, Unanswered};

/// How long a decision of the cluster may take. A new leader is chosen within that time.
pub(crate) const LOG_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node may take to say how it is placed. It need not ask anybody for that.
const STANDING_MAX: Duration = Duration::from_secs(1);
/// The longest time between two looks at what this node has to say to the others.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pause between two attempts to begin or to open the log.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A voter that does not answer for so long gives its vote to a member that has none. A restart takes less.
const VOTER_AWAY_MAX: Duration = Duration::from_secs(30);

/// What this node knows of the cluster, and its part in what the cluster agrees on.
#[derive(derive_more::Debug)]
#[debug("Membership {{ post: {post:?}, .. }}")]
pub struct Membership {
    pub(crate) shared: Arc<Shared>,
    /// The certificate of this node.
    pub(crate) keys: Arc<Keys>,
    /// The messages between the nodes.
    pub post: Arc<Post>,
    /// How far the members of other regions are.
    pub round_trips: RoundTrips,
    /// `None` until it is open.
    pub(crate) log: watch::Sender<Option<Arc<Metadata>>>,
    /// The states of the log that was open last. Closing it forgets nothing that was agreed.
    states: Mutex<Option<watch::Receiver<Arc<State>>>>,
    /// Held while the log is opened or changed.
    pub(crate) opening: tokio::sync::Mutex<()>,
    presence: Mutex<Presence>,
    carryover: Mutex<Carryover>,
    began: Instant,
    /// How this node was removed, once another one has said so.
    pub(crate) removed: watch::Sender<Option<Removal>>,
    /// Whether this node takes no writes, because it is drained.
    drained: watch::Sender<bool>,
    /// Whether this node sees a majority of the voters. A leader that is cut off goes on calling itself one.
    majority: AtomicBool,
    /// The failures in a row of each step that is repeated whenever the state is followed.
    failures: Mutex<BTreeMap<&'static str, Failures>>,
    /// Since when members do not answer anybody.
    pub(crate) away: Mutex<BTreeMap<NodeId, Instant>>,
    pub(crate) alike: Alike,
    pub(crate) oids: Oids,
    pub(crate) past: Past,
    pub(crate) respondents: Respondents,
}

/// An operator says by `failover-after` how far the nodes may be from each other.
fn timing(shared: &Shared) -> Timing {
    let endpoint = shared.config.endpoint.as_ref();
    endpoint.map_or(Timing::NEAR, |endpoint| Timing::following(endpoint.failover_after))
}

impl Membership {
    /// Knows what the configuration says, until the log is open.
    #[must_use]
    pub fn new(shared: Arc<Shared>, keys: Arc<Keys>) -> Arc<Self> {
        Arc::new_cyclic(|me: &Weak<Membership>| Membership {
            post: Post::new(Weak::clone(me) as Weak<dyn Addressee>),
            round_trips: RoundTrips::default(),
            log: watch::Sender::new(None),
            states: Mutex::default(),
            opening: tokio::sync::Mutex::default(),
            presence: Mutex::new(Presence::new(
                shared.me,
                timing(&shared).slack(),
                rand::random(),
                Duration::ZERO,
            )),
            carryover: Mutex::default(),
            began: Instant::now(),
            removed: watch::Sender::new(None),
            drained: watch::Sender::new(false),
            majority: AtomicBool::new(false),
            failures: Mutex::default(),
            away: Mutex::default(),
            alike: Alike::default(),
            oids: Oids::default(),
            past: Past::new(&shared),
            respondents: Respondents::default(),
            shared,
            keys,
        })
    }

    /// Takes part in the cluster until the daemon stops.
    ///
    /// # Errors
    /// None: failures are retried.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            let shutdown = self.shared.shutdown.clone();
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = self.watch_nodes() => {}
                () = self.take_part() => {}
                () = self.watch_removal() => {}
                () = self.watch_past() => {}
                () = self.follow_computing() => {}
                () = self.compare_computing() => {}
                () = oids::compare(&self) => {}
                () = distance::measure(&self) => {}
            }
            let log = self.log.send_replace(None);
            if let Some(log) = log {
                log.close().await;
            }
            Ok(())
        })
    }

    /// Where the log of this incarnation is.
    pub(crate) fn dir(&self) -> PathBuf {
        let metadata = self.shared.config.node.data_dir.join("metadata");
        metadata.join(self.shared.me.incarnation.0.to_string())
    }

    /// Opens the log, and drops those of earlier incarnations. Until then the members are not known, and nothing may be
    /// forgotten that one of them lacks.
    ///
    /// # Errors
    /// When the log cannot be opened.
    pub async fn open(self: &Arc<Self>) -> Result<(), Error> {
        let dir = self.dir();
        let others = dir.parent().map(std::fs::read_dir).into_iter().flatten().flatten();
        for other in others.flatten().map(|entry| entry.path()).filter(|other| *other != dir) {
            if let Err(error) = std::fs::remove_dir_all(&other) {
                tracing::warn!(path = %other.display(), %error, "cannot remove the metadata log of an earlier incarnation");
            }
        }
        self.reopen().await
    }

    pub(crate) async fn reopen(self: &Arc<Self>) -> Result<(), Error> {
        let dir = self.dir();
        let file = |source| Error::File {
            action: "create",
            path: dir.clone(),
            source,
        };
        std::fs::create_dir_all(&dir).map_err(file)?;
        // The log has the key of the cluster's authority.
        std::fs::set_permissions(&dir, Permissions::from_mode(0o700)).map_err(file)?;
        let carrier = Arc::new(LogCarrier(Arc::downgrade(self)));
        let opened = Metadata::open(&dir, self.shared.me, timing(&self.shared), carrier).await;
        let opened = opened.map_err(|error| {
            let refused = Error::Refused(error.to_string());
            let synapse_engine_metadata::Error::Open { path, source } = error else {
                return refused;
            };
            let action = "open the metadata log in";
            Some(Error::File { action, path, source })
                .filter(Error::is_disk_full)
                .unwrap_or(refused)
        })?;
        self.follow(&opened.watch().borrow());
        *self.states.lock().expect(UNPOISONED) = Some(opened.watch());
        self.log.send_replace(Some(opened));
        Ok(())
    }

    /// The log, once it is open.
    pub(crate) fn open_log(&self) -> Option<Arc<Metadata>> {
        self.log.borrow().clone()
    }

    /// What this node knows to be agreed. `None` until it has opened a log that has begun.
    ///
    /// While the log is closed, as on a full disk, this is its last state. Without one, the cluster would seem to have a single cell.
    #[must_use]
    pub fn state(&self) -> Option<Arc<State>> {
        let state = Arc::clone(&self.states.lock().expect(UNPOISONED).as_ref()?.borrow());
        state.is_founded().then_some(state)
    }

    /// How this node was removed from the cluster, once another one has said so.
    #[must_use]
    pub fn removed(&self) -> watch::Receiver<Option<Removal>> {
        self.removed.subscribe()
    }

    /// Whether this node takes no writes, because it is drained.
    #[must_use]
    pub fn drained(&self) -> watch::Receiver<bool> {
        self.drained.subscribe()
    }

    /// The node that orders the decisions of the cluster, if a majority can follow it.
    #[must_use]
    pub fn leader(&self) -> Option<Origin> {
        let leader = self.open_log()?.leader();
        leader.filter(|_| self.majority.load(Ordering::Relaxed))
    }

    pub(crate) fn presence(&self) -> MutexGuard<'_, Presence> {
        self.presence.lock().expect(UNPOISONED)
    }

    /// [`Failures::note`] for the step that `what` names.
    pub(crate) fn note<T>(&self, what: &'static str, result: Result<T, impl fmt::Display>) -> Option<T> {
        let mut failures = self.failures.lock().expect(UNPOISONED);
        failures.entry(what).or_insert_with(|| Failures::to(what)).note(result)
    }

    /// Lets the other parts of the daemon know the agreed members.
    fn follow(&self, state: &State) {
        self.follow_trust(state);
        let (me, members) = (self.shared.me, state.members(self.shared.cell()));
        let names = members.iter().map(|(node, _)| node);
        let drained = names.filter(|node| state.is_drained(*node));
        self.shared.drained.send_replace(drained.collect());
        if members.contains(me) {
            let mut addresses = addresses(state);
            addresses.remove(&me.node);
            self.remember_addresses(addresses.values().cloned().collect());
            addresses.retain(|node, _| members.get(*node).is_none());
            self.shared.other_cells.send_replace(addresses);
            self.shared.agree_on_members(members);
            let drained = state.is_drained(me.node);
            self.drained
                .send_if_modified(|before| std::mem::replace(before, drained) != drained);
            let stays = |node: &NodeId, linked| linked || members.get(*node).is_some();
            self.shared
                .peers()
                .retain(|node, peer| stays(node, peer.link.is_some()));
        }
    }

    /// Keeps the members' addresses beside the certificate. A node that is copied again begins without its metadata log,
    /// and its configuration may name nobody.
    fn remember_addresses(&self, addresses: Vec<String>) {
        let issued = self.keys.issued();
        if !issued.peers().is_ok_and(|known| known == addresses) {
            self.note("keep the addresses of the members", issued.store_peers(&addresses));
        }
    }

    /// Does this node's part whenever something has changed.
    async fn take_part(self: &Arc<Self>) {
        let mut opened = self.log.subscribe();
        let mut found_at = Instant::now();
        loop {
            let log = opened.borrow_and_update().clone();
            let Some(log) = log else {
                let _opening = self.opening.lock().await;
                if self.open_log().is_none() && self.note("open the metadata log again", self.reopen().await).is_none()
                {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                continue;
            };
            if let Some(error) = log.failure() {
                let _opening = self.opening.lock().await;
                if self.open_log().is_some_and(|open| Arc::ptr_eq(&open, &log)) {
                    tracing::warn!(error, "the metadata log has stopped; opening it again");
                    self.log.send_replace(None);
                    log.close().await;
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                continue;
            }
            let mut states = log.watch();
            let state = Arc::clone(&states.borrow_and_update());
            self.follow(&state);
            if state.is_founded() {
                self.renew_certificate(&state);
                self.say_what_is_due(&log, &state).await;
                self.give_up(&log, &state).await;
            }
            if !state.is_founded() && found_at <= Instant::now() {
                self.look_for_others(&log).await;
                found_at = Instant::now() + RETRY_DELAY;
            }
            tokio::select! {
                _ = opened.changed() => {}
                _ = states.changed() => {}
                () = next_tick(POLL_INTERVAL) => {}
            }
        }
    }

    async fn say_what_is_due(&self, log: &Metadata, state: &State) {
        let mut due = duties::due(&self.shared, state, &mut self.carryover.lock().expect(UNPOISONED));
        let leads = log.leader() == Some(self.shared.me);
        due.extend(self.certificates_due(state, leads));
        if due.is_empty() {
            return;
        }
        // After a crash this node must not know less than what it has said here.
        let said = match log.remember().await {
            Ok(()) => log.propose(due, LOG_TIMEOUT).await.map(|_| ()),
            Err(error) => Err(error),
        };
        if let Err(error) = said {
            tracing::debug!(%error, "this node's details have not reached the other members yet");
        }
    }

    /// Founds the log if it is up to this node.
    async fn look_for_others(&self, log: &Metadata) {
        if !self.shared.cell().is_main() {
            return;
        }
        let (mut nodes, members) = (vec![self.standing(self.shared.me)], self.shared.members());
        // Nodes of other cells wait for the log, and have no part in its beginning.
        for peer in self.post.linked().into_iter().filter(|peer| members.contains(*peer)) {
            if let Some(standing) = self.ask_standing(peer).await {
                nodes.push(standing);
            }
        }
        if removal(&nodes[1..]).is_some() {
            return;
        }
        // The node that has begun the cluster needs nobody else.
        if self.keeps_authority()
            && let Err(error) = self.found_alone().await
        {
            tracing::debug!(%error, "the metadata log cannot begin yet");
        }
        let first = nodes.iter().map(|node| node.origin).min();
        // A listed node that has not linked since the start is known to nobody, and would be left out.
        let lacks_one = nodes.len() <= self.shared.peers_expected().max(1);
        if self.state().is_some() || first != Some(self.shared.me) || lacks_one {
            return;
        }
        match founding(&nodes) {
            Ok(founding) => {
                if let Some(reply) = self.note("begin the metadata log", log.found(founding, LOG_TIMEOUT).await) {
                    tracing::info!(?reply, "the members agree on the cluster from now on");
                }
            }
            Err(why) => tracing::debug!(%why, "the metadata log cannot begin yet"),
        }
    }

    pub(crate) async fn ask_standing(&self, peer: Origin) -> Option<Standing> {
        match self.ask(peer, &Question::Standing, STANDING_MAX).await {
            Ok(Reply::Standing(standing)) => Some(standing),
            Ok(_) | Err(_) => None,
        }
    }

    /// Asks a node.
    pub(crate) async fn ask(&self, to: Origin, question: &Question, patience: Duration) -> Result<Reply, Unanswered> {
        let asked = timeout(patience, self.post.ask(to, &encode(question))).await;
        let answer = asked.map_err(|_| Unanswered::Silent(to))??;
        decode(&answer).ok_or(Unanswered::Unreadable(to))
    }

    /// What this node says of itself to `asker`.
    pub(crate) fn standing(&self, asker: Origin) -> Standing {
        let shared = &self.shared;
        let (members, state) = (shared.members(), self.state());
        let peers = members.origins().filter(|peer| *peer != shared.me);
        let address = |node| members.get(node).and_then(|member| member.address.clone());
        let own = shared.state();
        Standing {
            origin: shared.me,
            founded: state.is_some(),
            begun: self.open_log().is_some_and(|log| log.is_begun()),
            joined: matches!(own.join, Join::Joined { .. }),
            place: (own.ordinal, shared.config.replication.max_nodes),
            address: own_address(&shared.config),
            peers: peers.map(|peer| (peer, address(peer.node))).collect(),
            commands: Command::VERSION,
            removed: state.and_then(|state| self.removal_of(&state, asker)),
        }
    }

    /// Keeps track of who is alive.
    async fn watch_nodes(&self) {
        loop {
            next_tick(TICK).await;
            let linked = self.post.linked();
            let health = {
                let mut presence = self.presence();
                presence.meet_linked(&linked);
                presence.pass(self.began.elapsed());
                presence.health()
            };
            self.send_notices();
            self.note_who_is_away(&health);
            if let Some(log) = self.open_log() {
                // One that sees less than a majority would only disturb the others when it comes back.
                let voters = log.progress().voters;
                let is_seen = |voter: &&Origin| {
                    let health = health.get(&voter.node);
                    **voter == self.shared.me || health.is_some_and(|health| *health != Health::Failed)
                };
                let seen = voters.iter().filter(is_seen).count();
                let majority = 2 * seen > voters.len();
                self.majority.store(majority, Ordering::Relaxed);
                log.may_elect(majority);
                log.note_away(self.away_for(VOTER_AWAY_MAX));
            }
        }
    }

    pub(crate) fn send_notices(&self) {
        let notices = self.presence().send();
        for (to, notice) in notices {
            let post = Arc::clone(&self.post);
            // A link that does not take a notice at once must not hold up the others.
            tokio::spawn(async move { timeout(LOG_TIMEOUT, post.tell(to, &notice)).await });
        }
    }
}

/// The address at which peers reach this node, if its configuration says so.
#[must_use]
pub fn own_address(config: &Config) -> Option<String> {
    let cluster = &config.cluster;
    let listen = Some(cluster.listen).filter(|listen| !listen.ip().is_unspecified());
    cluster
        .advertise
        .clone()
        .or_else(|| listen.map(|listen| listen.to_string()))
}

/// Where the members of all cells are reached.
pub(crate) fn addresses(state: &State) -> BTreeMap<NodeId, String> {
    let members = state.cells().flat_map(|(_, members)| members.iter());
    let reached = members.filter_map(|(node, member)| Some((node, member.address.clone()?)));
    reached.collect()
}
