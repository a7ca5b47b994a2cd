//! The part of a daemon that outlives its server and its registers: the writer protocol and what it has heard.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use synapse_engine_cluster::State;
use synapse_engine_cluster::reconfiguration::Carryover;
use synapse_engine_cluster::terms::Certain;
use synapse_engine_failover::{Clock, Fence, Host, Memory, Network, handover, lease, quorum, witness};
use synapse_engine_identity::Origin;
use synapse_engine_plan::Resends;
use synapse_engine_replication::{Heartbeat, Monotonic, Overdraft};
use synapse_wal_types::Lsn;

use super::cluster::{Cluster, Signal};
use super::schema;
use crate::node::Node;
use crate::tasks::{Owner, Waiting};
use crate::world::{Event, World};
use crate::write_fence::WriteFence;

/// About twenty round trips, as in a real cluster whose nodes are far apart.
pub(super) const FAILOVER_AFTER: Duration = Duration::from_millis(100);

/// What the world's events need of it.
#[derive(Debug, Default)]
pub(crate) struct Process {
    pub(super) runs: bool,
    /// The latest epoch of the writer lease.
    pub(super) epoch: u64,
    pub(super) certain: BTreeMap<Origin, Certain>,
    /// This node's last transaction when the applier began.
    pub(super) resumed: Option<Lsn>,
    /// The last provisional commit that capture has read.
    pub(super) provisional: Lsn,
    /// The start of the server that capture has last caught up with.
    pub(super) streamed: Option<u32>,
    pub(super) cannot_undo: bool,
    /// The fence that the endpoints know.
    pub(super) fence: Option<WriteFence>,
    /// Whether a reader has a session.
    pub(super) has_reader: bool,
    /// The rows that wait to be resent, while there are no registers.
    pub(crate) resends: Resends,
    pub(crate) carryover: Carryover,
    pub(super) overdraft: Overdraft,
    pub(super) ceiling: u64,
    pub(crate) heartbeats: BTreeMap<Origin, Rc<Heartbeat>>,
    /// Whether the applier needs a local transaction that a full journal has not taken.
    pub(crate) lacks_own: Cell<bool>,
    /// Whether an applier has waited in vain for a local transaction since the last tick.
    pub(crate) is_awaited: bool,
}

impl World {
    /// Starts a node's daemon, unless it runs. Returns whether it runs now.
    pub(crate) fn start_process(&mut self, node: usize) -> bool {
        if let Some(delay) = self.nodes[node].down_until.daemon.checked_sub(self.now() + 1) {
            self.schedule.after(delay + 1, Event::EngineUp { node });
            return false;
        }
        let n = &mut self.nodes[node];
        if self.options.joined && !n.gone && !std::mem::replace(&mut n.process.runs, true) {
            self.joined.signal(Signal::DaemonStarts(node));
        }
        true
    }

    /// Returns whether the daemon ran.
    pub(crate) fn end_process(&mut self, node: usize) -> bool {
        let process = &mut self.nodes[node].process;
        process.fence.take().inspect(Fence::shut);
        self.joined.signal(Signal::DaemonEnds(node));
        std::mem::take(&mut process.runs)
    }

    pub(crate) fn lose_server(&mut self, node: usize) {
        let n = &mut self.nodes[node];
        n.process.fence.take().inspect(Fence::shut);
        (n.process.has_reader, n.terms.turn, n.down_until.capture) = (false, None, 0);
        self.joined.signal(Signal::ServerEnds(node));
    }

    /// Capture has read all that had committed at its start.
    pub(crate) fn begin_applier(&mut self, node: usize) {
        let n = &mut self.nodes[node];
        n.process.resumed = n.daemon.as_ref().map(|daemon| daemon.kernel.stamper().state().last_txn);
        n.process.streamed = Some(n.life);
        self.joined.signal(Signal::ApplierStarts(node));
    }

    /// The metadata log and the words of certainty come by ways of their own, so each may come first.
    fn hear(&mut self, node: usize) {
        if self.rng.one_in(2) && self.reaches_majority(node) {
            self.metadata.catch_up(&mut self.nodes[node]);
        }
        let peer = self.rng.index(self.nodes.len());
        if self.reaches(node, peer) {
            for (writer, certain) in self.nodes[peer].process.certain.clone() {
                self.nodes[node].hear_certain(writer, certain);
            }
        }
    }
}

/// A host of the writer protocol.
pub(super) struct Daemon {
    pub(super) cluster: Rc<Cluster>,
    pub(super) at: usize,
    pub(super) origin: Origin,
    pub(super) memory: Memory<WriteFence>,
    pub(super) waiting: Waiting,
    /// The node's state of the metadata log, and the number of commands in it.
    pub(super) agreed: RefCell<(usize, Arc<State>)>,
}

impl Daemon {
    pub(super) fn start(cluster: &Rc<Cluster>, at: usize) -> Rc<Daemon> {
        let world = cluster.world();
        let (tasks, n) = (&cluster.tasks, &world.nodes[at]);
        let daemon = Rc::new(Daemon {
            cluster: Rc::clone(cluster),
            at,
            origin: n.origin,
            memory: Memory::new(Monotonic(tasks.now()), FAILOVER_AFTER),
            waiting: Waiting::default(),
            agreed: RefCell::new((n.learned, Arc::new(n.agreed.clone()))),
        });
        let [one, two, three] = [(); 3].map(|()| Rc::clone(&daemon));
        tasks.spawn(Owner::Daemon(at), async move { lease::follow(&*one).await });
        tasks.spawn(Owner::Daemon(at), async move { handover::give_way(&*two).await });
        tasks.spawn(Owner::Daemon(at), three.tend());
        daemon
    }

    pub(super) fn node(&self) -> RefMut<'_, Node> {
        RefMut::map(self.cluster.world(), |world| &mut world.nodes[self.at])
    }

    /// Does what the daemon's other tasks do for the protocol.
    async fn tend(self: Rc<Self>) {
        let mut asked = BTreeSet::from([self.origin]);
        loop {
            self.cluster.world().hear(self.at);
            witness::lease(&*self);
            quorum::count(&*self, |_| {});
            for peer in self.members().origins().filter(|peer| asked.insert(*peer)) {
                let asking = Rc::clone(&self).ask_for_quorum(peer);
                self.cluster.tasks.spawn(Owner::Daemon(self.at), asking);
            }
            self.serve_clients();
            schema::tend(&self.cluster, self.at);
            self.waiting.wake();
            let pause = self.cluster.world().rng.between(1_000, 12_000);
            self.sleep(Duration::from_micros(pause)).await;
        }
    }

    async fn ask_for_quorum(self: Rc<Self>, peer: Origin) {
        let mut held = Lsn::ZERO;
        while self.members().contains(peer) {
            let more = self
                .waiting
                .until(|| Some(self.node().shippable()).filter(|last| *last > held));
            match quorum::ask(&*self, peer, more.await).await {
                Ok(more) => held = held.max(more),
                Err(_) => self.sleep(self.settings().tick()).await,
            }
            quorum::count(&*self, |count| count.stored(peer, held));
        }
    }
}

impl Node {
    /// The last local transaction that may go to peers.
    pub(super) fn shippable(&self) -> Lsn {
        match self.unsafe_to_send.is_empty() {
            true => self.disk.end(self.origin),
            false => self.disk.durable_end(self.origin),
        }
    }
}
