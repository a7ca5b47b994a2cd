//! Ends the deadlocks between cells whose victim is a client of this endpoint.
//!
//! Every transaction of a cycle waits. So each endpoint names only its waiting ones to the writers, and no other pays for it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use synapse_engine_identity::CellName;
use synapse_shard_control::{Answer, NodeRequest};
use synapse_shard_coordinator::YIELDED;
use synapse_shard_relay::Problem;
use synapse_shard_twophase::{Graph, Name, ServerProcess, Wait};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::clients::Client;
use crate::directory::Directory;
use crate::node_pools::NodePools;
use crate::{Endpoint, lock};

/// The writers are asked when a statement has run for so long, and then again after each such time.
const LOOK_AFTER: Duration = Duration::from_millis(100);
/// So many round trips between regions are added. A commit in several cells takes them without any wait for a lock.
const LOOK_ROUND_TRIPS: u32 = 4;
/// A writer that is silent for longer does not hide the cycles of the other cells.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// An error names so many waits of its cycle.
const NAMED_MAX: usize = 16;

/// The open transactions in several cells, by their clients' ids.
#[derive(Default)]
pub(crate) struct Watches {
    open: Mutex<HashMap<u64, Arc<Watched>>>,
    opened: Notify,
}

struct Watched {
    client: Arc<Client>,
    state: Mutex<State>,
}

#[derive(Clone, Default)]
struct State {
    name: Option<Name>,
    backends: Vec<(CellName, ServerProcess)>,
    /// Since when it waits for a server.
    since: Option<Instant>,
    /// The error for the statement that waits.
    deadlock: Option<Problem>,
    yields: bool,
}

impl State {
    fn name(&self) -> Option<Name> {
        self.name.map(|name| if self.yields { name.yielding() } else { name })
    }
}

/// A transaction is watched until this is dropped.
pub(crate) struct Watch {
    endpoint: Arc<Endpoint>,
    watched: Arc<Watched>,
}

impl Watch {
    pub(crate) fn new(endpoint: &Arc<Endpoint>, client: &Arc<Client>) -> Self {
        let (client, state) = (Arc::clone(client), Mutex::default());
        let watched = Arc::new(Watched { client, state });
        lock(&endpoint.distributed.open).insert(watched.client.id, Arc::clone(&watched));
        endpoint.distributed.opened.notify_one();
        let endpoint = Arc::clone(endpoint);
        Watch { endpoint, watched }
    }

    /// The first branch gives the transaction its age.
    pub(crate) fn add(&self, cell: CellName, backend: ServerProcess) {
        let mut state = lock(&self.watched.state);
        let (began, number) = (backend.began, rand::random());
        state.name.get_or_insert(Name { began, number });
        state.backends.retain(|(known, _)| *known != cell);
        state.backends.push((cell, backend));
    }

    pub(crate) fn waits(&self, waits: bool) {
        let mut state = lock(&self.watched.state);
        state.since = waits.then(|| state.since.unwrap_or_else(Instant::now));
        state.deadlock.take_if(|_| !waits);
    }

    /// See [`Name::yielding`].
    pub(crate) fn yields(&self, yields: bool) {
        lock(&self.watched.state).yields = yields;
    }

    /// The caller has to cancel the statement that waits.
    pub(crate) fn take_deadlock(&self) -> Option<Problem> {
        let mut state = lock(&self.watched.state);
        let problem = state.deadlock.take()?;
        state.since = None;
        self.endpoint.metrics.deadlocks.add((!state.yields).into());
        Some(problem)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        lock(&self.endpoint.distributed.open).remove(&self.watched.client.id);
    }
}

pub(crate) async fn watch(endpoint: Arc<Endpoint>) {
    loop {
        if lock(&endpoint.distributed.open).is_empty() {
            endpoint.distributed.opened.notified().await;
        }
        let after = LOOK_AFTER + lock(&endpoint.cells).round_trip() * LOOK_ROUND_TRIPS;
        sleep(after / 2).await;
        let with_state = |watched: &Arc<Watched>| (Arc::clone(watched), lock(&watched.state).clone());
        let mut waiting = Vec::from_iter(lock(&endpoint.distributed.open).values().map(with_state));
        waiting.retain(|(_, state)| state.since.is_some());
        if waiting
            .iter()
            .any(|(_, state)| state.since.is_some_and(|since| since.elapsed() >= after))
        {
            find_victims(&endpoint, &waiting).await;
            sleep(after / 2).await;
        }
    }
}

async fn find_victims(endpoint: &Endpoint, waiting: &[(Arc<Watched>, State)]) {
    let cycle = |graph: &Graph, state: &State| graph.cycle_of_victim(state.name()?);
    let first = look(endpoint, waiting).await;
    if waiting.iter().all(|(_, state)| cycle(&first, state).is_none()) {
        return;
    }
    let lasting = look(endpoint, waiting).await.lasting_since(&first);
    for (watched, before) in waiting {
        let Some(waits) = cycle(&lasting, before) else {
            continue;
        };
        let (cycle, writer) = (describe(&waits), lock(&endpoint.cells).of(waits[0].cell).writer.clone());
        let mut state = lock(&watched.state);
        if state.since == before.since && state.yields {
            state.deadlock = Some(Problem::new(YIELDED, "the statement yields"));
            watched.client.wake();
        } else if state.since == before.since {
            let is_shown = writer.is_some_and(|writer| writer.contact.tell(NodeRequest::Deadlock(waits)));
            tracing::warn!(client = %watched.client.who.address, cycle, is_shown, "a deadlock between cells; the youngest transaction fails");
            let problem = Problem::new("40P01", "deadlock detected").detail(&cycle);
            state.deadlock = Some(problem.hint("Run the transaction again. Locking rows in one order avoids this."));
            watched.client.wake();
        }
    }
}

async fn look(endpoint: &Endpoint, waiting: &[(Arc<Watched>, State)]) -> Graph {
    let writers = Vec::from_iter(lock(&endpoint.cells).all().flat_map(Directory::gates_of_writers));
    let ask = async |writer: &Arc<NodePools>| {
        let named = waiting.iter().filter_map(|(_, state)| {
            let (_, backend) = state.backends.iter().find(|(cell, _)| *cell == writer.cell)?;
            Some((*backend, state.name()?))
        });
        match timeout(ANSWER_MAX, writer.contact.ask(NodeRequest::Waits(named.collect()))).await {
            Ok(Ok(Answer::Waits(waits))) => waits,
            other => {
                tracing::debug!(node = %writer.origin.node, ?other, "a writer has not told its waits");
                Vec::new()
            }
        }
    };
    let mut asked = Vec::new();
    for writer in &writers {
        asked.push(ask(writer));
    }
    join_all(asked).await.into_iter().flatten().collect()
}

fn describe(cycle: &[Wait]) -> String {
    let sentence = |wait: &Wait| {
        let (waiter, blocker) = (wait.waiter.backend.pid, wait.blocker.backend.pid);
        format!("In cell {}, process {waiter} waits for process {blocker}.", wait.cell)
    };
    Vec::from_iter(cycle.iter().take(NAMED_MAX).map(sentence)).join(" ")
}
