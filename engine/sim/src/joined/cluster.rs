//! The world together with its tasks, on one clock.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use synapse_wal_types::Lsn;

use super::process::Daemon;
use super::{faults, undo};
use crate::node::Owner as SessionOwner;
use crate::postgres::{Answer, SessionId, SqlState, Statement};
use crate::schedule::Micros;
use crate::tasks::{Owner, Tasks};
use crate::world::{Event, World};

/// The longest pause between two looks at a condition.
const POLL_INTERVAL_MAX: Micros = 8_000;

/// What an event means for the tasks.
#[derive(Clone, Copy, Debug)]
pub(super) enum Signal {
    Begin,
    DaemonStarts(usize),
    DaemonEnds(usize),
    ServerEnds(usize),
    ApplierStarts(usize),
    ApplierEnds(usize),
    End,
}

/// A task borrows the world only between two of its pauses.
pub(crate) struct Cluster {
    world: RefCell<World>,
    pub(super) tasks: Tasks,
    daemons: RefCell<BTreeMap<usize, Rc<Daemon>>>,
    /// The time of the next [`Event::Timer`].
    timer: Cell<Option<Micros>>,
}

impl Cluster {
    pub(crate) fn new(world: World) -> Rc<Self> {
        Rc::new(Cluster {
            world: RefCell::new(world),
            tasks: Tasks::default(),
            daemons: RefCell::default(),
            timer: Cell::new(None),
        })
    }

    pub(crate) fn world(&self) -> RefMut<'_, World> {
        self.world.borrow_mut()
    }

    pub(super) fn daemon(&self, node: usize) -> Option<Rc<Daemon>> {
        self.daemons.borrow().get(&node).cloned()
    }

    /// Handles the next event, and runs the tasks that are due. Returns whether it was [`Event::Look`].
    pub(crate) fn step(self: &Rc<Self>) -> bool {
        let mut world = self.world();
        let event = world.schedule.next().expect("the run looks for ever");
        let (looks, now) = (matches!(event, Event::Look), world.now());
        self.tasks.now.set(now);
        world.handle(event);
        let is_due = self.timer.get().is_some_and(|timer| timer <= now);
        if is_due || !world.joined.signals.is_empty() {
            drop(world);
            self.timer.update(|timer| timer.filter(|_| !is_due));
            self.run_tasks(now);
        }
        looks
    }

    fn run_tasks(self: &Rc<Self>, now: Micros) {
        self.heed_signals();
        let next = self.tasks.run_due();
        if let Some(next) = next.filter(|next| self.timer.get().is_none_or(|timer| *next < timer)) {
            self.timer.set(Some(next));
            self.world().schedule.after(next - now, Event::Timer);
        }
    }

    /// A task that crashes something calls this before any other task runs.
    pub(super) fn heed_signals(self: &Rc<Self>) {
        let signals = std::mem::take(&mut self.world().joined.signals);
        for signal in signals {
            match signal {
                Signal::Begin => self.tasks.spawn(Owner::World, faults::run(Rc::clone(self))),
                Signal::DaemonStarts(node) => drop(self.daemons.borrow_mut().insert(node, Daemon::start(self, node))),
                Signal::DaemonEnds(node) => {
                    self.daemons.borrow_mut().remove(&node);
                    self.tasks.kill(Owner::Daemon(node));
                }
                Signal::ServerEnds(node) => {
                    self.daemon(node).inspect(|daemon| daemon.memory.lock().shut());
                    self.tasks.kill(Owner::Server(node));
                }
                Signal::ApplierStarts(node) => self.tasks.spawn(Owner::Applier(node), undo::run(Rc::clone(self), node)),
                Signal::ApplierEnds(node) => self.tasks.kill(Owner::Applier(node)),
                Signal::End => self.stop(),
            }
        }
    }

    /// Ends all tasks. They and the daemons refer to the cluster.
    pub(crate) fn stop(&self) {
        self.tasks.clear();
        self.daemons.take();
    }

    pub(super) async fn pause(&self, typical: Micros) {
        let time = self.world().rng.latency(typical);
        self.tasks.sleep(Duration::from_micros(time)).await;
    }

    /// Waits for a condition, for a limited time.
    pub(super) async fn within<T>(&self, limit: Micros, mut look: impl FnMut(&mut World) -> Option<T>) -> Option<T> {
        let (end, mut pause) = (self.tasks.now().saturating_add(limit), 100);
        loop {
            let found = look(&mut self.world());
            if found.is_some() || self.tasks.now() >= end {
                return found;
            }
            self.tasks.sleep(Duration::from_micros(pause)).await;
            pause = POLL_INTERVAL_MAX.min(2 * pause);
        }
    }

    /// Runs a statement. The task must end with the session.
    pub(super) async fn execute(
        &self,
        node: usize,
        session: SessionId,
        statement: Statement,
    ) -> Result<Answer, SqlState> {
        self.world().nodes[node].owners.insert(session, SessionOwner::Task);
        self.world().submit(node, session, statement);
        let answer = self.within(Micros::MAX, |world| world.nodes[node].answers.remove(&session));
        answer.await.expect("it has no limit")
    }

    /// Waits until capture has read all that has committed on a node. Returns the last transaction.
    pub(super) async fn captured(&self, node: usize, limit: Micros) -> Option<Lsn> {
        let last = self.world().flush_all(node);
        self.within(limit, |world| {
            let state = world.nodes[node].daemon.as_ref()?.kernel.stamper().state();
            (state.captured >= last).then_some(state.last_txn)
        })
        .await
    }
}

impl World {
    /// Flushes a node's log. Returns the end of its last commit.
    pub(super) fn flush_all(&mut self, node: usize) -> Lsn {
        let wal = &self.nodes[node].server.wal;
        let last = wal.commits().last().map_or(Lsn::ZERO, |commit| commit.end);
        self.flush(node, last);
        last
    }

    /// Whether the daemons of two nodes run, and can talk.
    pub(super) fn reaches(&self, from: usize, to: usize) -> bool {
        let both = self.nodes[from].process.runs && self.nodes[to].process.runs;
        both && (from == to || self.links[from][to].parted_until <= self.now() && self.accept_each_other(from, to))
    }

    pub(super) fn reaches_majority(&self, node: usize) -> bool {
        let members = self.metadata.members();
        let voters = self
            .present()
            .filter(|(at, n)| members.contains(n.origin) && self.reaches(node, *at));
        2 * voters.count() > members.count()
    }
}
