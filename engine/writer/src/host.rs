//! Gives the protocol this daemon's clock, links, journal and server. Nothing is decided here.

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_cluster::terms::{Certain, OwnTerm};
use synapse_engine_cluster::{Command, State};
use synapse_engine_context::only_here::only_here;
use synapse_engine_context::server::Phase;
use synapse_engine_context::stream::AtQuorum;
use synapse_engine_failover::quorum::Reached;
use synapse_engine_failover::sequences::Reservation;
use synapse_engine_failover::{
    Answer, Clock, Error, Fitness, Host, Journal, Memory, Network, Request, Server, Settings, Unfinished,
};
use synapse_engine_identity::{CellName, NodeId, Origin, VersionVector};
use synapse_engine_replication::{Members, Monotonic};
use synapse_shard_control::Gate;
use synapse_wal_types::Lsn;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::branches::Branches;
use crate::catalog::announce::Announcements;
use crate::cells::CellView;
use crate::endpoints::audit::EndpointLogs;
use crate::exposed::Exposed;
use crate::fence::WriteFence;
use crate::health::{self, Health};
use crate::local::Local;
use crate::outcome::Vouchers;
use crate::own_port::OwnPort;
use crate::positions::Positions;
use crate::prepared::Prepared;
use crate::roles::Roles;
use crate::roles::alike::{self, Profiles};
use crate::sequences::Sequences;
use crate::transaction_ids::{self, TransactionIds};
use crate::unlogged::Unlogged;
use crate::waits::LockWaits;
use crate::{migration, roles, term};

/// This node, as the protocol sees it. It owns the state that several tasks use. Each part has its own lock.
#[derive(Debug)]
pub(crate) struct FailoverHost {
    pub(crate) local: Arc<Local>,
    pub(crate) positions: Arc<Positions>,
    pub(crate) cell: Arc<CellView>,
    pub(crate) lock_waits: Arc<LockWaits>,
    pub(crate) branches: Arc<Branches>,
    pub(crate) endpoint_logs: Arc<EndpointLogs>,
    pub(crate) announcements: Announcements,
    pub(crate) health: Health,
    pub(crate) exposed: Exposed,
    pub(crate) own_port: OwnPort,
    pub(crate) server_settings: crate::settings::Settings,
    pub(crate) vouchers: Vouchers,
    pub(crate) roles: Roles,
    pub(crate) profiles: Profiles,
    pub(crate) prepared: Prepared,
    pub(crate) sequences: Sequences,
    pub(crate) unlogged: Unlogged,
    pub(crate) transaction_ids: TransactionIds,
    /// An endpoint has wanted a new connection to the server.
    pub(crate) login_wanted: Notify,
    /// The zero of the protocol's clock.
    started: Instant,
}

impl FailoverHost {
    pub(crate) fn new(local: Arc<Local>) -> Self {
        FailoverHost {
            positions: Arc::new(Positions::new(&local)),
            cell: Arc::new(CellView::new(&local)),
            lock_waits: Arc::new(LockWaits::new(&local)),
            branches: Arc::default(),
            endpoint_logs: Arc::default(),
            announcements: Announcements::default(),
            health: Health::default(),
            exposed: Exposed::default(),
            own_port: OwnPort::default(),
            server_settings: crate::settings::Settings::default(),
            vouchers: Vouchers::default(),
            roles: Roles::default(),
            profiles: Profiles::default(),
            prepared: Prepared::default(),
            sequences: Sequences::new(&local),
            unlogged: Unlogged::default(),
            transaction_ids: TransactionIds::default(),
            login_wanted: Notify::new(),
            started: Instant::now(),
            local,
        }
    }
}

/// The protocol takes the failures of its host as texts.
pub(crate) fn failed(error: impl std::fmt::Display) -> Error {
    Error::Host(error.to_string())
}

impl Host for FailoverHost {
    fn me(&self) -> Origin {
        self.local.shared.me
    }

    fn cell(&self) -> CellName {
        self.local.shared.cell()
    }

    fn settings(&self) -> Settings {
        self.local.settings()
    }

    fn memory(&self) -> &Memory<WriteFence> {
        &self.local.gates.memory
    }
}

impl Clock for FailoverHost {
    fn now(&self) -> Monotonic {
        Monotonic(u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }
}

impl Network for FailoverHost {
    fn members(&self) -> Arc<Members> {
        self.local.shared.members()
    }

    /// A node offers its own stream only when it has its initial copy.
    fn joining(&self) -> usize {
        let (members, peers) = (self.local.shared.members(), self.local.shared.peers());
        let is_joining = |origin: &Origin| {
            let beat = peers.get(&origin.node).and_then(|peer| peer.beat.as_ref());
            beat.is_some_and(|(beat, _)| beat.from.iter().all(|(of, _)| of != origin))
        };
        members.origins().filter(is_joining).count()
    }

    fn drained(&self) -> usize {
        self.local.shared.drained.borrow().len()
    }

    fn is_linked(&self, to: Origin) -> bool {
        let shared = &self.local.shared;
        to == shared.me || shared.peers().get(&to.node).is_some_and(|peer| peer.link.is_some())
    }

    async fn send(&self, to: Origin, request: &Request, limit: Duration) -> Result<Answer, Error> {
        self.request(to, request, limit).await
    }

    fn agreed(&self) -> Option<Arc<State>> {
        self.local.membership.state()
    }

    fn until_agreed(&self) -> impl Future<Output = ()> {
        let states = self.local.membership.states();
        async move {
            if let Some(mut states) = states
                && states.changed().await.is_ok()
            {
                return;
            }
            std::future::pending().await
        }
    }

    fn leader(&self) -> Option<NodeId> {
        self.local.membership.leader().map(|leader| leader.node)
    }

    async fn agree(&self, command: Command) -> Result<(), Error> {
        self.local.membership.agree(command).await.map_err(failed)
    }

    async fn remember(&self) -> Result<(), Error> {
        self.local.membership.remember().await.map_err(failed)
    }
}

impl Journal for FailoverHost {
    /// A node that is still being copied has shipped nothing of its own.
    fn has_own_stream(&self) -> bool {
        !self.local.shared.state().join.streams()
            || self.local.shared.server.phase() == Phase::Streaming
            || self.health.has_streamed()
    }

    fn holds(&self) -> VersionVector {
        self.positions.holds()
    }

    fn pruned(&self, origin: Origin) -> Result<Lsn, Error> {
        Ok(self.local.shared.logs.journal.log(origin).map_err(failed)?.begin())
    }

    async fn fetch(&self, from: NodeId, wanted: &VersionVector) -> Result<(), Error> {
        self.positions.catch_up(from, wanted).await.map_err(failed)
    }

    async fn make_durable(&self, origin: Origin, until: Lsn) -> Result<Lsn, Error> {
        self.positions.sync_log(origin, until).await.map_err(failed)
    }

    fn applied(&self) -> VersionVector {
        self.positions.applied()
    }

    async fn until_applied(&self, wanted: &VersionVector) {
        self.positions.until_applied(wanted).await;
    }

    async fn reservation(&self) -> Result<Arc<Reservation>, Error> {
        self.sequences.file.stored().await
    }

    async fn keep_reservation(&self, reservation: Arc<Reservation>) -> Result<(), Error> {
        self.sequences.file.latest(reservation).await.map(drop)
    }

    fn own_term(&self) -> Option<OwnTerm> {
        self.local.shared.state().term
    }

    async fn until_undone(&self) {
        self.positions.until_applier(|| self.own_term().is_none()).await;
    }

    async fn mark_commits(&self, epoch: u64) -> Result<(), Error> {
        term::fence_late_commits(&self.local, epoch).await.map_err(failed)?;
        term::begin_marks(&self.local, epoch).await.map_err(failed)
    }

    fn note_epoch(&self, epoch: u64) {
        self.local.shared.fates.send_modify(|fates| fates.epoch = epoch);
        self.local.shared.wake_applier();
    }
}

impl Server for FailoverHost {
    type Fence = WriteFence;

    fn fitness(&self) -> Fitness {
        self.health.fitness(&self.local)
    }

    fn lag(&self) -> Option<String> {
        let (peers, now) = (self.local.shared.peers(), std::time::Instant::now());
        let why = peers.values().find_map(|peer| peer.trying.as_ref()?.too_long(now));
        let why = why.map(|why| format!("it {why}"));
        why.or_else(|| self.server_settings.refused().pop())
            .or_else(|| self.transaction_ids.lag(&self.local))
    }

    fn is_silent(&self) -> bool {
        health::is_silent(&self.local)
    }

    fn new_fence(&self) -> WriteFence {
        WriteFence {
            gate: Gate::new(rand::random(), self.local.server_run()),
            zero: self.started,
        }
    }

    fn has_run_since(&self, fence: &WriteFence) -> bool {
        self.local.gates.general().server_run() == fence.gate.state().map(|state| state.server_run)
    }

    fn announce(&self) {
        self.local.gates.announce();
    }

    fn end_reads(&self) {
        self.local.gates.end_reads();
    }

    fn release(&self, told: Reached, durable: Lsn, certain: Option<Certain>) {
        let told = AtQuorum {
            durable: told.durable,
            applied: told.applied,
        };
        let shared = &self.local.shared;
        if !self.own_port.holds_commits_back() {
            let quorum = &shared.stream.quorum;
            quorum.send_if_modified(|before| std::mem::replace(before, told) != told);
        }
        if let Some(Certain { epoch, until }) = certain {
            let until = until.min(*shared.logs.shippable.borrow());
            shared.hear_certain(shared.me, Certain { epoch, until });
        }
        self.positions
            .held
            .send_if_modified(|before| std::mem::replace(before, durable) != durable);
    }

    async fn position(&self) -> Result<VersionVector, Error> {
        self.positions.committed().await.map_err(failed)
    }

    async fn unfinished(&self) -> Result<Unfinished, Error> {
        self.prepared.read_unfinished(&self.local).await.map_err(failed)
    }

    async fn take_sequences(&self, epoch: u64) -> Result<(), Error> {
        let taken = self.sequences.take_over(self, epoch).await;
        taken.map_err(|error| failed(format_args!("it cannot take over the sequences: {error}")))
    }

    async fn lacking_on(&self, to: Origin) -> Result<Vec<String>, Error> {
        let mut things = only_here(&self.local.shared).await.map_err(failed)?;
        things.extend(alike::roles_lacking_on(self, to).await.map_err(failed)?);
        Ok(things)
    }

    async fn give_unlogged(&self, to: Origin, epoch: u64, fence: &WriteFence) -> Result<(), Error> {
        if let Err(error) = self.server_settings.follow(&self.local).await {
            tracing::warn!(%error, "the next writer may lack the last second's changes of settings");
        }
        transaction_ids::search(&self.local).await.map_err(failed)?;
        self.unlogged.give(self, to, epoch, &fence.gate).await.map_err(failed)
    }

    async fn discard_outdated(&self, last_epoch: u64) -> Result<(), Error> {
        migration::until_views_have_snapshots(&self.local).await;
        let passed = self.transaction_ids.take_over(&self.local).await;
        passed.map_err(|error| {
            failed(format_args!(
                "it cannot pass the last writer's transaction ids: {error}"
            ))
        })?;
        let emptied = self.unlogged.take_over(&self.local, last_epoch).await;
        emptied.map_err(|error| failed(format_args!("it cannot empty its unlogged tables: {error}")))
    }

    async fn take_over(&self, from: Vec<Origin>) {
        for peer in from {
            if let Err(error) = roles::inherit_passwords(self, peer).await {
                tracing::debug!(%peer, %error, "cannot look for newer passwords");
            }
        }
    }
}
