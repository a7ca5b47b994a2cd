//! The two gates between endpoints and this node's server: the general one, and the writer's.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_failover::Memory;
use synapse_engine_replication::Monotonic;
use synapse_shard_control::Gate;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::fence::WriteFence;

/// Opens and shuts the gates, and has the endpoints told of it.
#[derive(Debug)]
pub(crate) struct Gates {
    shared: Arc<Shared>,
    /// The protocol's state, with the writer's gate. It is locked before `general`, and that before the state of any other part.
    pub(crate) memory: Memory<WriteFence>,
    general: Mutex<General>,
    /// Wakes the reports to endpoints.
    pub(crate) changed: watch::Sender<()>,
}

/// The gate for all clients, and what keeps it open.
#[derive(Debug)]
pub(crate) struct General {
    pub(crate) gate: Option<Arc<Gate>>,
    pub(crate) server: Liveness,
    /// Whether this node is drained.
    pub(crate) leaving: bool,
}

/// What the last ping of the server has found.
#[derive(Clone, Debug)]
pub(crate) enum Liveness {
    /// The server has answered.
    Up,
    /// A ping is under way, and the server has given no sign of life since this moment.
    Asked(Instant),
    Down(String),
}

impl Gates {
    pub(crate) fn new(shared: &Arc<Shared>, failover_after: Duration) -> Self {
        Gates {
            shared: Arc::clone(shared),
            memory: Memory::new(Monotonic(0), failover_after),
            general: Mutex::new(General {
                gate: None,
                server: Liveness::Down("it starts".to_owned()),
                leaving: false,
            }),
            changed: watch::Sender::default(),
        }
    }

    pub(crate) fn general(&self) -> MutexGuard<'_, General> {
        self.general.lock().expect(UNPOISONED)
    }

    /// The writer's gate, while this node writes.
    pub(crate) fn writer(&self) -> Option<Arc<Gate>> {
        self.memory.lock().fence().map(|fence| Arc::clone(&fence.gate))
    }

    pub(crate) fn all(&self) -> Vec<Arc<Gate>> {
        let of_writer = self.writer();
        of_writer.into_iter().chain(self.general().gate.clone()).collect()
    }

    pub(crate) fn with_id(&self, id: u64) -> Option<Arc<Gate>> {
        let has_id = |gate: &Arc<Gate>| gate.state().is_some_and(|state| state.id == id);
        self.all().into_iter().find(has_id)
    }

    /// Has a report sent to each endpoint.
    pub(crate) fn announce(&self) {
        self.changed.send_replace(());
    }

    /// Notes that the server has answered, and opens the general gate unless the node is `unusable` or drained.
    pub(crate) fn answered(&self, server_run: u64, unusable: Option<String>) {
        let mut general = self.general();
        // A gate that is open is closed in order, by `Writer::empty`.
        if general.gate.is_none() {
            if let Some(why) = unusable.or_else(|| general.leaving.then(|| "it is drained".to_owned())) {
                general.server = Liveness::Down(why);
                return;
            }
            general.gate = Some(self.new_general(server_run));
            self.announce();
        }
        let is_closing = |gate: &&Arc<Gate>| gate.state().is_some_and(|state| state.closing);
        if let Some(gate) = general.gate.as_ref().filter(is_closing)
            && !general.leaving
            && !self.shared.is_in_doubt()
        {
            gate.set_closing(false);
            self.announce();
        }
        general.server = Liveness::Up;
    }

    /// Notes that the server's silence counts from now.
    pub(crate) fn asked(&self) {
        let server = &mut self.general().server;
        match server {
            Liveness::Up | Liveness::Asked(_) => *server = Liveness::Asked(Instant::now()),
            Liveness::Down(_) => {}
        }
    }

    /// Begins to drain this node. Returns the general gate, which takes no new transaction.
    pub(crate) fn leave(&self) -> Option<Arc<Gate>> {
        let mut general = self.general();
        general.leaving = true;
        if let Some(gate) = &general.gate {
            gate.set_closing(true);
        }
        general.gate.clone()
    }

    /// Ends the sessions of readers, by replacing the general gate.
    pub(crate) fn end_reads(&self) {
        let mut general = self.general();
        let server_run = general.server_run();
        general.shut();
        general.gate = server_run
            .filter(|_| !general.leaving)
            .map(|server_run| self.new_general(server_run));
    }

    pub(crate) fn shut(&self) {
        // This one first: the protocol opens the writer's gate only beside a general one.
        let was_open = self.general().shut();
        let mut memory = self.memory.lock();
        if was_open || memory.fence().is_some() {
            memory.shut();
            self.announce();
        }
    }

    /// The gate admits no reader while the database may show a void commit.
    fn new_general(&self, server_run: u64) -> Arc<Gate> {
        let gate = Gate::new(rand::random(), server_run);
        gate.set_closing(self.shared.is_in_doubt());
        gate
    }
}

impl General {
    /// The run of the server that the gate leads to, while it is open.
    pub(crate) fn server_run(&self) -> Option<u64> {
        Some(self.gate.as_ref()?.state()?.server_run)
    }

    /// Returns whether there was a gate.
    fn shut(&mut self) -> bool {
        let Some(gate) = self.gate.take() else { return false };
        gate.shut();
        true
    }
}
