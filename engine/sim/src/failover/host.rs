//! A simulated daemon as the host of the protocol.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use synapse_engine_cluster::terms::{Certain, OwnTerm};
use synapse_engine_cluster::{self as cluster, Command, State};
use synapse_engine_failover::quorum::Reached;
use synapse_engine_failover::sequences::Reservation;
use synapse_engine_failover::{
    Answer, Clock, Error, Fitness, Host, Journal, Memory, Network, POLL_TIMEOUT, Reply, Request, Server, Settings,
    Unfinished, witness,
};
use synapse_engine_identity::{CellName, NodeId, Origin, TxnId, VersionVector};
use synapse_engine_replication::{Members, Monotonic};
use synapse_wal_types::Lsn;

use super::Mutant;
use super::daemon::Daemon;
use super::world::FAILOVER_AFTER;
use crate::tasks::{Owner, Waiting};
use crate::write_fence::WriteFence;

fn failed(why: &str) -> Error {
    Error::Host(why.to_owned())
}

impl Host for Daemon {
    fn me(&self) -> Origin {
        self.node().origin
    }

    fn cell(&self) -> CellName {
        self.world.cell
    }

    fn settings(&self) -> Settings {
        Settings {
            priority: self.world.priority_of(self.at),
            return_after: self.world.return_after,
            failover_after: FAILOVER_AFTER,
            quorum_size: 0,
            awaits_applied: false,
            degrade_after: None,
        }
    }

    fn memory(&self) -> &Memory<WriteFence> {
        &self.memory
    }
}

impl Clock for Daemon {
    fn now(&self) -> Monotonic {
        Monotonic(self.world.tasks.now())
    }

    async fn sleep(&self, time: Duration) {
        self.world.tasks.sleep(time).await;
    }
}

/// Carries a request to a daemon and its answer back. `None` if one of them is lost.
async fn carry(from: usize, to: Rc<Daemon>, mut request: Request) -> Option<Result<Answer, Error>> {
    let world = &to.world;
    world.tasks.sleep(world.delay(from, to.at)?).await;
    match &mut request {
        Request::Renew { valid, .. } if world.has(Mutant::RenewalWithoutGrant) => *valid /= 10,
        Request::Keep(txn) if world.has(Mutant::EndNotKept) => txn.lsn = Lsn::ZERO,
        Request::Candidate
        | Request::Renew { .. }
        | Request::Resign
        | Request::Seal(_)
        | Request::Hold(_)
        | Request::Keep(_)
        | Request::Reserve(_)
        | Request::CatchUp(_) => {}
    }
    let reserves = matches!(request, Request::Reserve(_));
    let mut answer = witness::answer(&*to, world.nodes[from].origin, request).await;
    if let Ok(Answer { epoch, reply }) = &mut answer {
        match reply {
            Reply::Held(_) if world.has(Mutant::AcknowledgementWithoutEpoch) => *epoch = 0,
            Reply::Sealed(it) if world.has(Mutant::SealWithoutPositions) => it.seal.holds = VersionVector::new(),
            Reply::Sealed(it) if world.has(Mutant::SealWithoutOwnTerm) => it.own_term = None,
            Reply::Sealed(it) if world.has(Mutant::SealWithoutReservation) => it.reservation = Arc::default(),
            Reply::Done if reserves && world.has(Mutant::ReservedWithoutEpoch) => *epoch = 0,
            Reply::Candidate(_) | Reply::Sealed(_) | Reply::Held(_) | Reply::Done => {}
        }
    }
    world.tasks.sleep(world.delay(to.at, from)?).await;
    Some(answer)
}

impl Network for Daemon {
    fn members(&self) -> Arc<Members> {
        if self.world.has(Mutant::QuorumOfStrangers) {
            return Arc::new(self.state().origins().collect());
        }
        Arc::new(self.state().members(self.cell()).clone())
    }

    fn joining(&self) -> usize {
        0
    }

    fn drained(&self) -> usize {
        0
    }

    /// A killed daemon closes its links. A cut one is silent, which is the harder case.
    fn is_linked(&self, to: Origin) -> bool {
        let mut nodes = self.world.nodes.iter();
        !self.world.has(Mutant::SilenceIsFailure) && nodes.any(|it| it.origin == to && it.daemon.borrow().is_some())
    }

    async fn send(&self, to: Origin, request: &Request, limit: Duration) -> Result<Answer, Error> {
        let (world, from) = (&self.world, self.at);
        if !self.state().members(self.cell()).contains(to) {
            self.sleep(world.up_to_ms(5)).await;
            return Ok(super::other_cell::agree_to(request));
        }
        let Some(peer) = world.daemon(world.index_of(to)) else {
            self.sleep(world.up_to_ms(5)).await;
            return Err(Error::NoAnswer(to.node));
        };
        let slot = Rc::new((RefCell::new(None), Waiting::default()));
        let (filled, request) = (Rc::clone(&slot), request.clone());
        world.tasks.spawn(Owner::Daemon(peer.at), async move {
            let answer = carry(from, peer, request).await;
            filled.0.replace(answer);
            filled.1.wake();
        });
        let answer = self.world.tasks.within(limit, &slot.1, || slot.0.take()).await;
        answer.ok_or(Error::NoAnswer(to.node))?
    }

    fn agreed(&self) -> Option<Arc<State>> {
        Some(self.state())
    }

    fn until_agreed(&self) -> impl Future<Output = ()> {
        let before = self.logged.get();
        self.waiting.until(move || (self.logged.get() != before).then_some(()))
    }

    fn leader(&self) -> Option<NodeId> {
        None
    }

    async fn agree(&self, command: Command) -> Result<(), Error> {
        let world = &self.world;
        self.sleep(world.up_to_ms(if world.one_in(10) { 1_500 } else { 20 }))
            .await;
        if !world.reaches_majority(self.at) {
            return Err(failed("no majority"));
        }
        let reply = world.decide(&command);
        self.sleep(world.up_to_ms(20)).await;
        match reply {
            cluster::Reply::Refused(refusal) => Err(Error::Host(refusal.to_string())),
            cluster::Reply::Changed | cluster::Reply::Unchanged if world.one_in(20) => {
                Err(failed("its answer is lost"))
            }
            cluster::Reply::Changed | cluster::Reply::Unchanged => Ok(()),
        }
    }

    async fn remember(&self) -> Result<(), Error> {
        if !self.world.has(Mutant::SealNotDurable) || self.world.one_in(2) {
            self.node().disk.borrow_mut().remembered = self.logged.get();
        }
        Ok(())
    }
}

impl Journal for Daemon {
    fn has_own_stream(&self) -> bool {
        self.has_streamed.get()
    }

    fn holds(&self) -> VersionVector {
        self.node().disk.borrow().holds.clone()
    }

    fn pruned(&self, _: Origin) -> Result<Lsn, Error> {
        Ok(Lsn::ZERO)
    }

    async fn fetch(&self, from: NodeId, wanted: &VersionVector) -> Result<(), Error> {
        let mut lacking = wanted.iter().filter(|(origin, _)| origin.node != from);
        if lacking.all(|(origin, lsn)| self.holds().get(origin) >= lsn) {
            return Ok(());
        }
        self.sleep(self.world.up_to_ms(30)).await;
        let mut peers = self.world.peers(self.at).into_iter();
        peers.find(|peer| peer.me().node == from).ok_or(Error::NoAnswer(from))?;
        self.node().disk.borrow_mut().holds.join(wanted);
        Ok(())
    }

    async fn make_durable(&self, origin: Origin, until: Lsn) -> Result<Lsn, Error> {
        // Blocks often come with the request, also over a link that is slow.
        if self.world.one_in(2) {
            self.node().disk.borrow_mut().holds.advance(origin, until);
        }
        let has_come = || (self.holds().get(origin) >= until).then_some(());
        self.world.tasks.within(POLL_TIMEOUT, &self.waiting, has_come).await;
        Ok(self.holds().get(origin))
    }

    fn applied(&self) -> VersionVector {
        let mut applied = self.node().server.borrow().applied.clone();
        applied.advance(self.me(), self.last_captured());
        applied
    }

    async fn until_applied(&self, wanted: &VersionVector) {
        let is_applied = || self.applied().covers_all(wanted).then_some(());
        self.waiting.until(is_applied).await;
    }

    async fn reservation(&self) -> Result<Arc<Reservation>, Error> {
        Ok(Arc::clone(&self.node().disk.borrow().reservation))
    }

    async fn keep_reservation(&self, reservation: Arc<Reservation>) -> Result<(), Error> {
        let stored = &mut self.node().disk.borrow_mut().reservation;
        if reservation.version > stored.version || self.world.has(Mutant::OlderReservationKept) {
            *stored = reservation;
        }
        Ok(())
    }

    fn own_term(&self) -> Option<OwnTerm> {
        self.node().disk.borrow().own_term
    }

    async fn until_undone(&self) {
        self.waiting.until(|| self.own_term().is_none().then_some(())).await;
    }

    async fn mark_commits(&self, epoch: u64) -> Result<(), Error> {
        self.sleep(self.world.up_to_ms(10)).await;
        if !self.is_streaming() {
            return Err(failed("its server is down"));
        }
        self.resumed.update(|it| it.map(|(run, _)| (run, Lsn::ZERO)));
        self.node().disk.borrow_mut().own_term = Some(OwnTerm { epoch, marks: true });
        Ok(())
    }

    fn note_epoch(&self, epoch: u64) {
        self.epoch.set(epoch);
    }
}

impl Server for Daemon {
    type Fence = WriteFence;

    fn fitness(&self) -> Fitness {
        let server = self.node().server.borrow();
        if !self.is_streaming() {
            Fitness::Unable("its server is down".to_owned())
        } else if self.cannot_undo.get() {
            Fitness::Unfit("it cannot undo its void commits".to_owned())
        } else if server.is_read_only || server.is_stalled {
            Fitness::Impaired("its writes fail or wait".to_owned())
        } else {
            Fitness::Fit
        }
    }

    fn lag(&self) -> Option<String> {
        None
    }

    fn is_silent(&self) -> bool {
        false
    }

    fn new_fence(&self) -> WriteFence {
        WriteFence::new(&self.world.tasks, self.node().server.borrow().run)
    }

    fn has_run_since(&self, fence: &WriteFence) -> bool {
        self.is_streaming() && fence.server_run() == self.node().server.borrow().run
    }

    fn announce(&self) {
        self.waiting.wake();
    }

    fn end_reads(&self) {
        if !self.world.has(Mutant::ReadersStay) {
            self.node().readers.update(|gate| gate + 1);
        }
        self.admits_readers.set(false);
    }

    fn release(&self, told: Reached, _: Lsn, certain: Option<Certain>) {
        let (origin, last) = (self.me(), self.last_captured());
        if let Some(Certain { epoch, until }) = certain {
            let until = until.min(last);
            self.hear_certain(origin, Certain { epoch, until });
        }
        let server = &mut *self.node().server.borrow_mut();
        if server.is_down || server.is_stalled {
            return;
        }
        let visible = server.visible.max(told.durable.min(last).0);
        server.visible = visible;
        for (lsn, gate) in server.clients.extract_if(..=visible, |_, _| true) {
            if gate.leave() {
                let txn = TxnId { origin, lsn: Lsn(lsn) };
                self.world.history.borrow_mut().acknowledge(txn);
            }
        }
    }

    async fn position(&self) -> Result<VersionVector, Error> {
        let commits = Lsn(self.node().server.borrow().commits);
        let is_read = || (self.last_captured() >= commits).then(|| self.applied());
        Ok(self.waiting.until(is_read).await)
    }

    async fn unfinished(&self) -> Result<Unfinished, Error> {
        let server = self.node().server.borrow();
        Ok(Unfinished {
            prepared: Vec::new(),
            is_committing: server.committing > 0 || server.visible < server.commits,
        })
    }

    async fn take_sequences(&self, epoch: u64) -> Result<(), Error> {
        super::sequence::take(self, epoch);
        Ok(())
    }

    /// The model has no unlogged tables.
    async fn give_unlogged(&self, _: Origin, _: u64, _: &Self::Fence) -> Result<(), Error> {
        Ok(())
    }

    async fn lacking_on(&self, _: Origin) -> Result<Vec<String>, Error> {
        Ok(Vec::new())
    }

    async fn discard_outdated(&self, _: u64) -> Result<(), Error> {
        Ok(())
    }

    async fn take_over(&self, _: Vec<Origin>) {
        self.sleep(self.world.up_to_ms(20)).await;
    }
}
