//! Gives the protocol this daemon's clock, links, journal and server. Nothing is decided here.

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_cluster::terms::{Certain, OwnTerm};
use synapse_engine_cluster::{Command, State};
use synapse_engine_failover::quorum::Reached;
use synapse_engine_failover::sequences::Reservation;
use synapse_engine_failover::{
    Answer, Clock, Error, Fitness, Host, Journal, Memory, Network, Request, Server, Settings, Unfinished,
};
use synapse_engine_identity::{CellName, NodeId, Origin, VersionVector};
use synapse_engine_local::config::endpoint::Quorum;
use synapse_engine_local::server::Phase;
use synapse_engine_local::stream::{AtQuorum, lock};
use synapse_engine_replication::{Members, Monotonic};
use synapse_shard_gate::Gate;
use synapse_wal_types::Lsn;

use crate::Writer;
use crate::fence::WriteFence;

pub(crate) fn failed(error: impl std::fmt::Display) -> Error {
    Error::Host(error.to_string())
}

impl Host for Writer {
    fn me(&self) -> Origin {
        self.shared.me
    }

    fn cell(&self) -> CellName {
        self.shared.cell()
    }

    fn settings(&self) -> Settings {
        Settings {
            failover_after: self.config.failover_after,
            quorum_size: self.config.quorum_size.map_or(0, |size| size.get().into()),
            awaits_applied: self.config.quorum == Quorum::Applied,
            degrade_after: self.config.quorum_degrade_after,
            priority: self.config.priority,
        }
    }

    fn memory(&self) -> &Memory<WriteFence> {
        &self.memory
    }
}

impl Clock for Writer {
    fn now(&self) -> Monotonic {
        Monotonic(u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }
}

impl Network for Writer {
    fn members(&self) -> Arc<Members> {
        self.shared.members()
    }

    /// A node offers its own stream only when it has its initial copy.
    fn joining(&self) -> usize {
        let (members, peers) = (self.shared.members(), self.shared.peers());
        let is_joining = |origin: &Origin| {
            let beat = peers.get(&origin.node).and_then(|peer| peer.beat.as_ref());
            beat.is_some_and(|(beat, _)| beat.from.iter().all(|(of, _)| of != origin))
        };
        members.origins().filter(is_joining).count()
    }

    fn drained(&self) -> usize {
        self.shared.drained.borrow().len()
    }

    async fn send(&self, to: Origin, request: &Request, limit: Duration) -> Result<Answer, Error> {
        self.request(to, request, limit).await
    }

    fn agreed(&self) -> Option<Arc<State>> {
        self.membership.state()
    }

    fn until_agreed(&self) -> impl Future<Output = ()> {
        let states = self.membership.states();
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
        self.membership.leader().map(|leader| leader.node)
    }

    async fn agree(&self, command: Command) -> Result<(), Error> {
        self.membership.agree(command).await.map_err(Error::Host)
    }

    async fn remember(&self) -> Result<(), Error> {
        self.membership.remember().await.map_err(Error::Host)
    }
}

impl Journal for Writer {
    /// A node that is still being copied has shipped nothing of its own.
    fn has_own_stream(&self) -> bool {
        !self.shared.state().join.streams()
            || self.shared.server.phase() == Phase::Streaming
            || self.state().has_streamed
    }

    /// What is pruned, all have applied.
    fn holds(&self) -> VersionVector {
        let logs = self.shared.logs.journal.open_logs().into_iter();
        self.without_past(
            logs.filter(|(_, log)| log.end() > log.begin())
                .map(|(origin, log)| (origin, log.end())),
        )
    }

    fn pruned(&self, origin: Origin) -> Result<Lsn, Error> {
        Ok(self.shared.logs.journal.log(origin).map_err(failed)?.begin())
    }

    async fn fetch(&self, from: NodeId, wanted: &VersionVector) -> Result<(), Error> {
        self.catch_up(from, wanted).await.map_err(failed)
    }

    async fn make_durable(&self, origin: Origin, until: Lsn) -> Result<Lsn, Error> {
        self.sync_log(origin, until).await.map_err(failed)
    }

    fn applied(&self) -> VersionVector {
        self.known_applied().unwrap_or_default()
    }

    async fn until_applied(&self, wanted: &VersionVector) {
        let has_applied = || {
            self.shared
                .stream
                .kernel()
                .is_some_and(|kernel| lock(&kernel).has_applied(wanted))
        };
        self.until_applier(has_applied).await;
    }

    async fn reservation(&self) -> Result<Arc<Reservation>, Error> {
        self.reservation.latest(Arc::default()).await
    }

    async fn keep_reservation(&self, reservation: Arc<Reservation>) -> Result<(), Error> {
        self.reservation.latest(reservation).await.map(drop)
    }

    fn own_term(&self) -> Option<OwnTerm> {
        self.shared.state().term
    }

    async fn until_undone(&self) {
        self.until_applier(|| self.own_term().is_none()).await;
    }

    async fn mark_commits(&self, epoch: u64) -> Result<(), Error> {
        self.fence_late_commits(epoch).await.map_err(failed)?;
        self.begin_marks(epoch).await.map_err(failed)
    }

    fn note_epoch(&self, epoch: u64) {
        self.shared.fates.send_modify(|fates| fates.epoch = epoch);
        self.shared.wake_applier();
    }
}

impl Server for Writer {
    type Fence = WriteFence;

    fn fitness(&self) -> Fitness {
        let unable = self.unable().map(Fitness::Unable);
        unable
            .or_else(|| self.unfit().map(Fitness::Unfit))
            .or_else(|| self.impaired().map(Fitness::Impaired))
            .unwrap_or(Fitness::Fit)
    }

    fn lag(&self) -> Option<String> {
        let (peers, now) = (self.shared.peers(), std::time::Instant::now());
        let why = peers.values().find_map(|peer| peer.trying.as_ref()?.too_long(now));
        why.map(|why| format!("it {why}"))
    }

    fn is_silent(&self) -> bool {
        self.state().health.is_silent(self.config.failover_after)
    }

    fn new_fence(&self) -> WriteFence {
        WriteFence {
            gate: Gate::new(rand::random(), self.server_run()),
            zero: self.started,
        }
    }

    fn has_run_since(&self, fence: &WriteFence) -> bool {
        let server_run = |gate: &Arc<Gate>| gate.state().map(|it| it.server_run);
        self.state().general.as_ref().and_then(server_run) == server_run(&fence.gate)
    }

    fn announce(&self) {
        self.changed.send_replace(());
    }

    fn end_reads(&self) {
        let mut state = self.state();
        let old = state.general.take();
        let server_run = old.as_ref().and_then(|gate| gate.state()).map(|it| it.server_run);
        old.inspect(|gate| gate.shut());
        state.general = server_run
            .filter(|_| !state.leaving)
            .map(|server_run| self.general_gate(server_run));
    }

    fn release(&self, told: Reached, durable: Lsn, certain: Option<Certain>) {
        let told = AtQuorum {
            durable: told.durable,
            applied: told.applied,
        };
        let stream = &self.shared.stream;
        stream
            .quorum
            .send_if_modified(|before| std::mem::replace(before, told) != told);
        if let Some(Certain { epoch, until }) = certain {
            let until = until.min(*self.shared.logs.shippable.borrow());
            self.shared.hear_certain(self.shared.me, Certain { epoch, until });
        }
        self.held
            .send_if_modified(|before| std::mem::replace(before, durable) != durable);
    }

    async fn position(&self) -> Result<VersionVector, Error> {
        self.committed().await.map_err(failed)
    }

    async fn unfinished(&self) -> Result<Unfinished, Error> {
        self.read_unfinished().await.map_err(failed)
    }

    async fn take_sequences(&self, epoch: u64) -> Result<(), Error> {
        let taken = self.take_over_sequences(epoch).await;
        taken.map_err(|error| failed(format_args!("it cannot take over the sequences: {error}")))
    }

    async fn discard_outdated(&self) -> Result<(), Error> {
        self.until_views_have_snapshots().await;
        let emptied = self.empty_unlogged().await;
        emptied.map_err(|error| failed(format_args!("it cannot empty its unlogged tables: {error}")))
    }

    async fn take_over(&self, from: Vec<Origin>) {
        for peer in from {
            if let Err(error) = self.inherit_passwords(peer).await {
                tracing::debug!(%peer, %error, "cannot look for newer passwords");
            }
        }
    }
}
