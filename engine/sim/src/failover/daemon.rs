//! The parts of a daemon around the protocol: capture, links and the applier, reduced to positions.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use synapse_engine_cluster::State;
use synapse_engine_cluster::terms::{Certain, Fate, OwnTerm, UndoStep};
use synapse_engine_failover::{Clock, Host, Journal, Memory, Network, handover, lease, quorum, witness};
use synapse_engine_identity::{Origin, TxnId};
use synapse_engine_replication::Monotonic;
use synapse_wal_types::Lsn;

use super::Mutant;
use super::world::{FAILOVER_AFTER, Node, World};
use crate::tasks::{Owner, Waiting};
use crate::write_fence::WriteFence;

pub(super) struct Daemon {
    pub(super) world: Rc<World>,
    pub(super) at: usize,
    pub(super) memory: Memory<WriteFence>,
    /// The index of its state of the metadata log.
    pub(super) logged: Cell<usize>,
    /// The epoch that the applier knows.
    pub(super) epoch: Cell<u64>,
    /// The run of the server that capture reads, and its last commit when capture had caught up.
    pub(super) resumed: Cell<Option<(u64, Lsn)>>,
    pub(super) has_streamed: Cell<bool>,
    pub(super) cannot_undo: Cell<bool>,
    pub(super) admits_readers: Cell<bool>,
    pub(super) certain: RefCell<BTreeMap<Origin, Certain>>,
    pub(super) waiting: Waiting,
}

impl Daemon {
    pub(super) fn start(world: &Rc<World>, at: usize) {
        let granted = FAILOVER_AFTER * u32::from(!world.has(Mutant::GrantsEndAtRestart));
        let daemon = Rc::new(Daemon {
            world: Rc::clone(world),
            at,
            memory: Memory::new(Monotonic(world.tasks.now()), granted),
            logged: Cell::new(world.nodes[at].disk.borrow().remembered),
            epoch: Cell::new(0),
            resumed: Cell::new(None),
            has_streamed: Cell::new(false),
            cannot_undo: Cell::new(false),
            admits_readers: Cell::new(false),
            certain: RefCell::default(),
            waiting: Waiting::default(),
        });
        // The metadata log may catch up before the protocol looks at it.
        daemon.receive();
        let (tasks, owner) = (&world.tasks, Owner::Daemon(at));
        let [one, two, three] = [(); 3].map(|()| Rc::clone(&daemon));
        tasks.spawn(owner, async move { lease::follow(&*one).await });
        tasks.spawn(owner, async move { handover::give_way(&*two).await });
        tasks.spawn(owner, async move { three.replicate().await });
        if world.return_after.is_some() && !world.has(Mutant::WriterStays) {
            let daemon = Rc::clone(&daemon);
            tasks.spawn(owner, async move { handover::give_back(&*daemon).await });
        }
        tasks.spawn(owner, super::sequence::reserve_ahead(Rc::clone(&daemon)));
        for peer in daemon.members().origins().filter(|it| *it != daemon.me()) {
            let daemon = Rc::clone(&daemon);
            tasks.spawn(owner, async move { daemon.ask_for_quorum(peer).await });
        }
        world.nodes[at].daemon.replace(Some(daemon));
    }

    pub(super) fn kill(world: &World, at: usize) {
        if let Some(daemon) = world.nodes[at].daemon.take() {
            daemon.shut_gates();
            world.tasks.kill(Owner::Daemon(at));
        }
    }

    pub(super) fn shut_gates(&self) {
        self.memory.lock().shut();
        self.admits_readers.set(false);
        self.node().readers.update(|gate| gate + 1);
    }

    pub(super) fn node(&self) -> &Node {
        &self.world.nodes[self.at]
    }

    pub(super) fn state(&self) -> Arc<State> {
        Arc::clone(&self.world.log.borrow()[self.logged.get()])
    }

    pub(super) fn is_streaming(&self) -> bool {
        let server = self.node().server.borrow();
        !server.is_down && self.resumed.get().is_some_and(|(run, _)| run == server.run)
    }

    pub(super) fn last_captured(&self) -> Lsn {
        Lsn(self.node().disk.borrow().captured.len() as u64)
    }

    pub(super) fn hear_certain(&self, writer: Origin, certain: Certain) {
        let mut all = self.certain.borrow_mut();
        let known = all.entry(writer).or_default();
        *known = certain.max(*known);
    }

    fn certain_of(&self, writer: Origin) -> Certain {
        self.certain.borrow().get(&writer).copied().unwrap_or_default()
    }

    fn is_in_doubt(&self) -> bool {
        self.own_term().is_some_and(|term| {
            let certain = Some(self.certain_of(self.me())).filter(|it| it.epoch == term.epoch);
            let end = self.state().terms(self.cell()).end(self.me(), term.epoch);
            let standing = end.or(certain.map(|it| it.until)).unwrap_or_default();
            term.is_in_doubt(self.epoch.get(), self.resumed.get().map(|(_, last)| last), standing)
        })
    }

    async fn ask_for_quorum(&self, peer: Origin) {
        let mut held = Lsn::ZERO;
        loop {
            let until = self
                .waiting
                .until(|| Some(self.last_captured()).filter(|last| *last > held));
            match quorum::ask(self, peer, until.await).await {
                Ok(more) => held = held.max(more),
                Err(_) => self.sleep(self.settings().tick()).await,
            }
            quorum::count(self, |count| count.stored(peer, held));
        }
    }

    async fn replicate(&self) {
        loop {
            self.sleep(Duration::from_millis(5) + self.world.up_to_ms(60)).await;
            self.receive();
            self.capture();
            witness::lease(self);
            quorum::count(self, |_| {});
            if self.is_streaming() {
                match self.own_term().filter(|_| self.is_in_doubt()) {
                    Some(term) => self.undo(term),
                    None => self.apply(),
                }
                self.admits_readers.update(|admits| admits || !self.is_in_doubt());
            }
            self.waiting.wake();
        }
    }

    /// The metadata log, blocks and words of certainty come by ways of their own, so each may come first.
    fn receive(&self) {
        let world = &self.world;
        if world.reaches_majority(self.at) && world.one_in(2) {
            self.logged.set(world.log.borrow().len() - 1);
        }
        for peer in world.peers(self.at) {
            let mut disk = self.node().disk.borrow_mut();
            if world.one_in(2) {
                disk.holds.advance(peer.me(), peer.last_captured());
            }
            // Blocks of a silent node are relayed after seconds.
            if world.one_in(60) {
                disk.holds.join(&peer.node().disk.borrow().holds);
            }
            for (writer, certain) in peer.certain.borrow().iter().filter(|_| world.one_in(2)) {
                self.hear_certain(*writer, *certain);
            }
        }
    }

    fn capture(&self) {
        let (server, mut disk) = (self.node().server.borrow(), self.node().disk.borrow_mut());
        if server.is_down || server.is_stalled {
            return;
        }
        let term = disk.own_term.filter(|term| term.marks).map(|term| term.epoch);
        let commits = usize::try_from(server.commits).expect("they fit into memory");
        disk.captured.resize(commits, term);
        disk.holds.advance(self.me(), Lsn(server.commits));
        if self.resumed.get().is_none_or(|(run, _)| run != server.run) {
            self.resumed.set(Some((server.run, Lsn(server.commits))));
            self.has_streamed.set(true);
        }
    }

    fn apply(&self) {
        let (world, state, holds) = (&self.world, self.state(), self.holds());
        let applied = &mut self.node().server.borrow_mut().applied;
        for (origin, end) in holds.iter().filter(|(origin, _)| *origin != self.me()) {
            for lsn in (applied.get(origin).0 + 1..=end.0).map(Lsn) {
                let (txn, mut certain) = (TxnId { origin, lsn }, self.certain_of(origin));
                let fate = world.term_of(txn).map_or(Fate::Stands, |epoch| {
                    if world.has(Mutant::CertainWithoutEpoch) {
                        certain.epoch = epoch;
                    } else if world.has(Mutant::AppliedBeforeCertain) {
                        certain = Certain { epoch, until: lsn };
                    }
                    state.terms(self.cell()).fate(txn, epoch, certain)
                });
                match fate {
                    Fate::Open => break,
                    Fate::Stands => world.history.borrow_mut().applied(txn),
                    Fate::Void => {}
                }
                applied.advance(origin, lsn);
            }
        }
    }

    fn undo(&self, term: OwnTerm) {
        let end = self.state().terms(self.cell()).end(self.me(), term.epoch);
        let known = self.epoch.get() * u64::from(!self.world.has(Mutant::NoEarlyClose));
        let (node, last) = (self.node(), self.last_captured());
        let is_quiet = {
            let server = node.server.borrow();
            server.committing == 0 && server.visible == server.commits && last.0 == server.commits
        };
        match term.next(known, end) {
            UndoStep::Close if is_quiet => node.disk.borrow_mut().own_term = Some(OwnTerm { marks: false, ..term }),
            UndoStep::Close | UndoStep::Wait => {}
            UndoStep::Undo(end) => {
                let (origin, wanted) = (self.me(), self.applied());
                let is_void = |lsn| self.world.term_of(TxnId { origin, lsn }) == Some(term.epoch);
                let has_void = (end.0.saturating_add(1)..=last.0).map(Lsn).any(is_void);
                let gives_rows = |peer: &Rc<Daemon>| {
                    peer.is_streaming() && !peer.is_in_doubt() && peer.applied().covers_all(&wanted)
                };
                self.cannot_undo
                    .set(has_void && !self.world.peers(self.at).iter().any(gives_rows));
                if !self.cannot_undo.get() {
                    node.disk.borrow_mut().own_term = None;
                    node.server.borrow_mut().undone = last.0;
                    self.world.history.borrow_mut().undone += usize::from(has_void);
                }
            }
        }
    }
}
