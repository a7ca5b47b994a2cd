//! What stands between a writer's clients and its server.

use std::cell::Cell;
use std::rc::Rc;

use synapse_engine_failover::Fence;
use synapse_engine_replication::Monotonic;

use crate::tasks::{Tasks, Waiting};

/// The writer's fence.
#[derive(Clone, Debug)]
pub(crate) struct WriteFence(Rc<State>);

#[derive(Debug)]
struct State {
    now: Rc<Cell<u64>>,
    server_run: u64,
    until: Cell<u64>,
    is_closing: Cell<bool>,
    is_shut: Cell<bool>,
    connections: Cell<usize>,
    waiting: Waiting,
}

impl WriteFence {
    /// A fence before this run of a server.
    pub(crate) fn new(tasks: &Tasks, server_run: u64) -> Self {
        WriteFence(Rc::new(State {
            now: Rc::clone(&tasks.now),
            server_run,
            until: Cell::new(u64::MAX),
            is_closing: Cell::new(false),
            is_shut: Cell::new(false),
            connections: Cell::new(0),
            waiting: Waiting::default(),
        }))
    }

    pub(crate) fn server_run(&self) -> u64 {
        self.0.server_run
    }

    pub(crate) fn is_shut(&self) -> bool {
        self.0.is_shut.get()
    }

    /// Whether a transaction may begin and commit now. If so, it counts as a connection.
    pub(crate) fn enter(&self) -> bool {
        let may = self.is_held() && !self.0.is_closing.get();
        self.0.connections.update(|count| count + usize::from(may));
        may
    }

    /// Returns whether the client gets its answer.
    pub(crate) fn leave(&self) -> bool {
        self.0.connections.update(|count| count - 1);
        self.0.waiting.wake();
        !self.0.is_shut.get()
    }
}

impl Fence for WriteFence {
    fn hold_until(&self, until: Monotonic) {
        self.0.until.set(until.0);
    }

    fn is_held(&self) -> bool {
        !self.is_shut() && self.0.now.get() < self.0.until.get()
    }

    fn set_closing(&self, closing: bool) {
        self.0.is_closing.set(closing);
    }

    fn shut(&self) {
        self.0.is_shut.set(true);
        self.0.waiting.wake();
    }

    async fn until_shut(&self) {
        self.0.waiting.until(|| self.0.is_shut.get().then_some(())).await;
    }

    fn connections(&self) -> usize {
        self.0.connections.get()
    }

    async fn until_empty(&self) {
        self.0.waiting.until(|| (self.connections() == 0).then_some(())).await;
    }
}
