//! Gives the writer protocol a node of the world of rows. It must answer as `engine/writer/src/host.rs` does.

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
use synapse_engine_identity::{CellName, NodeId, Origin, VersionVector};
use synapse_engine_replication::{Members, Monotonic};
use synapse_wal_types::Lsn;

use super::process::{Daemon, FAILOVER_AFTER};
use crate::disk::Entry;
use crate::failover::Mutant;
use crate::node::Phase;
use crate::schedule::Micros;
use crate::tasks::{Owner, Waiting};
use crate::world::World;
use crate::write_fence::WriteFence;

/// How long a message typically takes.
const DELAY: Micros = 1_500;

fn failed(why: &str) -> Error {
    Error::Host(why.to_owned())
}

impl Host for Daemon {
    fn me(&self) -> Origin {
        self.origin
    }

    fn cell(&self) -> CellName {
        CellName::MAIN
    }

    fn settings(&self) -> Settings {
        Settings {
            priority: 1,
            return_after: None,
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
        Monotonic(self.cluster.tasks.now())
    }

    async fn sleep(&self, time: Duration) {
        self.cluster.tasks.sleep(time).await;
    }
}

/// Carries a request to a daemon and its answer back.
async fn carry(from: usize, to: Rc<Daemon>, request: Request) -> Result<Answer, Error> {
    let (cluster, asker) = (&to.cluster, to.cluster.world().nodes[from].origin);
    let pass = async || {
        if from != to.at {
            cluster.pause(DELAY).await;
        }
        let passes = cluster.world().reaches(from, to.at);
        passes.then_some(()).ok_or(Error::NoAnswer(to.origin.node))
    };
    pass().await?;
    let mut answer = witness::answer(&*to, asker, request).await;
    if let Ok(Answer {
        reply: Reply::Sealed(sealed),
        ..
    }) = &mut answer
    {
        sealed
            .own_term
            .take_if(|_| cluster.world().has(Mutant::SealWithoutOwnTerm));
    }
    pass().await?;
    answer
}

impl Network for Daemon {
    fn members(&self) -> Arc<Members> {
        Arc::clone(&self.node().members)
    }

    fn joining(&self) -> usize {
        let world = self.cluster.world();
        let is_joining = |origin: &Origin| world.nodes.iter().all(|n| n.origin != *origin);
        world.nodes[self.at].members.origins().filter(is_joining).count()
    }

    fn drained(&self) -> usize {
        0
    }

    fn is_linked(&self, to: Origin) -> bool {
        let world = self.cluster.world();
        let at = world.nodes.iter().position(|n| n.origin == to);
        at.is_some_and(|at| world.reaches(self.at, at))
    }

    async fn send(&self, to: Origin, request: &Request, limit: Duration) -> Result<Answer, Error> {
        let at = self.cluster.world().nodes.iter().position(|n| n.origin == to);
        let Some(peer) = at.and_then(|at| self.cluster.daemon(at)) else {
            self.cluster.pause(DELAY).await;
            return Err(Error::NoAnswer(to.node));
        };
        let slot = Rc::new((RefCell::new(None), Waiting::default()));
        let (from, filled, request) = (self.at, Rc::clone(&slot), request.clone());
        self.cluster.tasks.spawn(Owner::Daemon(peer.at), async move {
            let answer = carry(from, peer, request).await;
            filled.0.replace(Some(answer));
            filled.1.wake();
        });
        // A link that breaks ends its requests sooner than the longest limits do.
        let answer = self
            .cluster
            .tasks
            .within(limit.min(10 * FAILOVER_AFTER), &slot.1, || slot.0.take());
        answer.await.ok_or(Error::NoAnswer(to.node))?
    }

    fn agreed(&self) -> Option<Arc<State>> {
        let (node, mut agreed) = (self.node(), self.agreed.borrow_mut());
        if agreed.0 != node.learned {
            *agreed = (node.learned, Arc::new(node.agreed.clone()));
        }
        Some(Arc::clone(&agreed.1))
    }

    fn until_agreed(&self) -> impl Future<Output = ()> {
        let before = self.node().learned;
        self.waiting
            .until(move || (self.node().learned != before).then_some(()))
    }

    fn leader(&self) -> Option<NodeId> {
        None
    }

    async fn agree(&self, command: Command) -> Result<(), Error> {
        self.cluster.pause(DELAY).await;
        let reply = {
            let mut world = self.cluster.world();
            world.reaches_majority(self.at).then(|| world.append_command(command))
        };
        self.cluster.pause(DELAY).await;
        match reply.ok_or_else(|| failed("no majority"))? {
            cluster::Reply::Refused(refusal) => Err(Error::Host(refusal.to_string())),
            cluster::Reply::Changed | cluster::Reply::Unchanged => Ok(()),
        }
    }

    /// A node of this world forgets no command.
    async fn remember(&self) -> Result<(), Error> {
        Ok(())
    }
}

impl World {
    /// Copies an origin's transactions from a peer's journal. Returns whether this node has them up to `until` now.
    fn pull(&mut self, node: usize, peer: usize, origin: Origin, until: Lsn) -> bool {
        let from = &self.nodes[peer];
        let (end, most) = (
            self.nodes[node].disk.end(origin),
            if origin == from.origin { from.shippable() } else { until },
        );
        let log = from
            .disk
            .logs
            .get(&origin)
            .filter(|log| log.pruned() <= end && self.reaches(node, peer));
        let blocks = log.into_iter().flat_map(crate::disk::Log::blocks);
        let blocks: Vec<_> = blocks
            .filter(|block| (Lsn(end.0 + 1)..=most).contains(&block.transactions[0].lsn))
            .cloned()
            .collect();
        for block in blocks {
            self.stamps.entry(block.stamp(0).txn).or_insert_with(|| block.stamp(0));
            self.nodes[node].disk.log(origin).append(Entry::Block(block));
            self.daemon(node).and_then(|daemon| daemon.unfinished.remove(&origin));
        }
        self.nodes[node].disk.end(origin) >= until
    }
}

impl Journal for Daemon {
    fn has_own_stream(&self) -> bool {
        self.node().process.streamed.is_some()
    }

    fn holds(&self) -> VersionVector {
        let node = self.node();
        let logs = node
            .disk
            .logs
            .iter()
            .filter(|(origin, log)| !node.members.is_past(**origin) && log.end() > log.pruned());
        logs.map(|(origin, log)| (*origin, log.end())).collect()
    }

    fn pruned(&self, origin: Origin) -> Result<Lsn, Error> {
        Ok(self.node().disk.log(origin).pruned())
    }

    async fn fetch(&self, from: NodeId, wanted: &VersionVector) -> Result<(), Error> {
        for (origin, until) in wanted.iter().filter(|(origin, _)| *origin != self.origin) {
            if self.node().disk.end(origin) >= until {
                continue;
            }
            self.cluster.pause(2 * DELAY).await;
            let mut world = self.cluster.world();
            let peer = world.nodes.iter().rposition(|n| n.origin.node == from);
            if !peer.is_some_and(|peer| world.pull(self.at, peer, origin, until)) && origin.node != from {
                return Err(Error::NoAnswer(from));
            }
        }
        Ok(())
    }

    async fn make_durable(&self, origin: Origin, until: Lsn) -> Result<Lsn, Error> {
        // A real link also receives while its server is down.
        let has_come = || {
            let mut world = self.cluster.world();
            let (n, peer) = (&world.nodes[self.at], world.index_of(origin));
            (n.disk.end(origin) >= until || n.daemon.is_none() && world.pull(self.at, peer, origin, until))
                .then_some(())
        };
        if self
            .cluster
            .tasks
            .within(POLL_TIMEOUT / 5, &self.waiting, has_come)
            .await
            .is_some()
        {
            let end = self.node().disk.end(origin);
            self.cluster.pause(500).await;
            self.node().disk.log(origin).sync_to(end);
        }
        Ok(self.node().disk.durable_end(origin))
    }

    fn applied(&self) -> VersionVector {
        self.node()
            .daemon
            .as_ref()
            .map(|daemon| daemon.kernel.applied())
            .unwrap_or_default()
    }

    async fn until_applied(&self, wanted: &VersionVector) {
        let has_applied = || self.node().daemon.as_ref()?.kernel.has_applied(wanted).then_some(());
        self.waiting.until(has_applied).await;
    }

    /// The world of `failover` has the sequences.
    async fn reservation(&self) -> Result<Arc<Reservation>, Error> {
        Ok(Arc::default())
    }

    async fn keep_reservation(&self, _: Arc<Reservation>) -> Result<(), Error> {
        Ok(())
    }

    fn own_term(&self) -> Option<OwnTerm> {
        self.node().terms.own
    }

    async fn until_undone(&self) {
        self.waiting.until(|| self.own_term().is_none().then_some(())).await;
    }

    async fn mark_commits(&self, epoch: u64) -> Result<(), Error> {
        self.cluster.pause(200).await;
        let mut node = self.node();
        if !node.server_up {
            return Err(failed("its server is down"));
        }
        (node.process.resumed, node.terms.own) = (Some(Lsn::ZERO), Some(OwnTerm { epoch, marks: true }));
        Ok(())
    }

    fn note_epoch(&self, epoch: u64) {
        self.node().process.epoch = epoch;
    }
}

impl Server for Daemon {
    type Fence = WriteFence;

    fn fitness(&self) -> Fitness {
        let world = self.cluster.world();
        let n = &world.nodes[self.at];
        if n.process.streamed != Some(n.life) || world.steward.drains(self.at) {
            Fitness::Unable("its server is down, or it leaves".to_owned())
        } else if n.daemon.as_ref().is_none_or(|daemon| daemon.phase != Phase::Running) || n.process.cannot_undo {
            Fitness::Unfit("it starts, or cannot undo its void commits".to_owned())
        } else if world.now() < n.down_until.capture {
            Fitness::Impaired("its capture does not move".to_owned())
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
        WriteFence::new(&self.cluster.tasks, self.node().life.into())
    }

    fn has_run_since(&self, fence: &WriteFence) -> bool {
        fence.server_run() == u64::from(self.node().life)
    }

    fn announce(&self) {}

    fn end_reads(&self) {
        let stay = self.cluster.world().has(Mutant::ReadersStay);
        self.node().process.has_reader &= stay;
    }

    fn release(&self, told: Reached, _: Lsn, certain: Option<Certain>) {
        let mut world = self.cluster.world();
        let n = &mut world.nodes[self.at];
        if let Some(Certain { epoch, until }) = certain {
            let until = until.min(n.shippable());
            n.hear_certain(self.origin, Certain { epoch, until });
        }
        let Some(state) = n.daemon.as_ref().map(|daemon| daemon.kernel.stamper().state()) else {
            return;
        };
        // Nothing that is replicated comes after the last transaction.
        n.server.release_commits(if told.durable >= state.last_txn {
            state.captured
        } else {
            told.durable
        });
        world.after_server(self.at);
    }

    async fn position(&self) -> Result<VersionVector, Error> {
        self.cluster.captured(self.at, Micros::MAX).await;
        let (applied, members) = (self.applied(), self.members());
        Ok(applied.iter().filter(|(origin, _)| !members.is_past(*origin)).collect())
    }

    async fn unfinished(&self) -> Result<Unfinished, Error> {
        Ok(Unfinished {
            prepared: Vec::new(),
            is_committing: self.node().server.is_committing(),
        })
    }

    async fn take_sequences(&self, _: u64) -> Result<(), Error> {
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
        self.cluster.pause(DELAY).await;
    }
}
