//! Whether this node can be the writer. The tasks below watch its server.

pub(crate) mod deadlock;
pub(crate) mod intruders;
pub(crate) mod logins;
pub(crate) mod ping;
pub(crate) mod read_only;
pub(crate) mod stall;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use synapse_engine_context::config::endpoint::Quorum;
use synapse_engine_context::server::Phase;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_failover::{Fitness, GIVE_UP};
use tokio::time::Instant;

use crate::gates::Liveness;
use crate::health::read_only::READ_ONLY;
use crate::health::stall::Stall;
use crate::local::Local;

pub(crate) const FROZEN: &str =
    "its server does not answer; hint: see whether its processes are stopped, or its machine is overloaded";
pub(crate) const NOT_SYNCHRONOUS: &str = "[endpoint] quorum is on, and commits cannot wait for it; hint: set synchronous_commit = local and synchronous_standby_names = '\"synapsed capture\"' on its server; with further names it must wait for all of them, like FIRST 2 (\"synapsed capture\", archive). A server of two clusters names both daemons: FIRST 2 (\"synapsed capture\", \"synapsed capture\")";

pub(crate) const LACKS_STANDBY: &str = "its commits wait for a standby that is not connected; hint: compare pg_stat_replication with synchronous_standby_names on its server, and start that standby or remove its name";
/// A standby that restarts is back within this time.
const STANDBY_TIMEOUT: Duration = Duration::from_secs(10);

/// Why writes on this node may fail or wait.
#[derive(Debug, Default)]
pub(crate) struct Impairments {
    pub(crate) is_read_only: bool,
    /// Since when a standby is missing that `synchronous_standby_names` waits for.
    pub(crate) lacks_standby: Option<Instant>,
    pub(crate) stall: Option<Stall>,
    /// When and why this node has last found that it cannot do a writer's work.
    pub(crate) gave_way: Option<(Instant, String)>,
}

/// What the watching tasks have found, and what follows from it.
#[derive(Debug, Default)]
pub(crate) struct Health {
    impairments: Mutex<Impairments>,
    has_streamed: AtomicBool,
}

impl Health {
    pub(crate) fn impairments(&self) -> MutexGuard<'_, Impairments> {
        self.impairments.lock().expect(UNPOISONED)
    }

    pub(crate) fn note_streaming(&self) {
        self.has_streamed.store(true, Ordering::SeqCst);
    }

    /// Whether the journal holds all that this node has shipped before its start.
    pub(crate) fn has_streamed(&self) -> bool {
        self.has_streamed.load(Ordering::SeqCst)
    }

    pub(crate) fn fitness(&self, local: &Local) -> Fitness {
        let unable = unable(local).map(Fitness::Unable);
        unable
            .or_else(|| unfit(local).map(Fitness::Unfit))
            .or_else(|| self.impaired(local).or_else(|| on_hold(local)).map(Fitness::Impaired))
            .unwrap_or(Fitness::Fit)
    }

    /// Why writes on this node fail or wait.
    fn impaired(&self, local: &Local) -> Option<String> {
        let state = self.impairments();
        let limit = local.config.failover_after * GIVE_UP;
        let is_stalled = state.stall.as_ref().is_some_and(|stall| stall.has_outlasted(limit));
        let why = [
            (state.is_read_only, READ_ONLY),
            (
                local.shared.logs.journal.space().is_full(),
                "the disk of its journal is full",
            ),
            (
                state
                    .lacks_standby
                    .is_some_and(|since| since.elapsed() > limit.max(STANDBY_TIMEOUT)),
                LACKS_STANDBY,
            ),
            (is_stalled, "its commits wait for capture, which does not move"),
        ];
        let gave_way = state
            .gave_way
            .as_ref()
            .filter(|(at, _)| at.elapsed() < limit.max(STANDBY_TIMEOUT));
        let found = why.into_iter().find_map(|(holds, why)| holds.then(|| why.to_owned()));
        found.or_else(|| gave_way.map(|(_, why)| why.clone()))
    }
}

/// Whether the server has given no sign of life for a while. It may be frozen.
pub(crate) fn is_silent(local: &Local) -> bool {
    matches!(local.gates.general().server, Liveness::Asked(at) if at.elapsed() > local.config.failover_after / 4)
}

/// Why this node cannot go on as the writer.
pub(crate) fn unable(local: &Local) -> Option<String> {
    let waits = local.config.quorum == Quorum::Off || local.is_synchronous();
    match &local.gates.general().server {
        _ if !local.has_endpoint() => Some("its configuration has no [endpoint]".to_owned()),
        Liveness::Down(why) => Some(why.clone()),
        Liveness::Up | Liveness::Asked(_) => (!waits).then(|| NOT_SYNCHRONOUS.to_owned()),
    }
}

/// A node whose term is still open may become the writer: that ends the term.
fn cannot_rewind(local: &Local) -> Option<String> {
    let (term, fates) = (local.shared.state().term?, local.shared.fates.borrow());
    fates.terms().end(local.shared.me, term.epoch)?;
    fates
        .rewinding
        .as_ref()
        .map(|why| format!("it cannot undo its void commits: {why}"))
}

/// `link hold` keeps its commits from a majority of the members. A writer does not give way for that: the operator wants
/// its commits to wait.
fn on_hold(local: &Local) -> Option<String> {
    let shared = &local.shared;
    let (nodes, state) = (shared.nodes(), shared.state());
    let held = nodes.iter().filter(|node| state.held.contains(node)).count();
    let is_cut_off = local.config.quorum != Quorum::Off && held > 0 && 2 * held >= nodes.len();
    (is_cut_off && local.membership.writer_of(shared.cell()) != Some(shared.me))
        .then(|| "it has its links on hold, so no commit would get a quorum".to_owned())
}

/// Why this node should not become the writer.
fn unfit(local: &Local) -> Option<String> {
    let leaving = local.gates.general().leaving;
    let stopped = local
        .shared
        .peers()
        .iter()
        .find(|(_, peer)| peer.stop.is_some())
        .map(|(node, _)| *node);
    leaving
        .then(|| "it is drained".to_owned())
        .or_else(|| is_silent(local).then(|| "its server does not answer".to_owned()))
        .or_else(|| (local.shared.server.phase() != Phase::Streaming).then(|| "it starts".to_owned()))
        .or_else(|| cannot_rewind(local))
        .or_else(|| stopped.map(|node| format!("it cannot apply a transaction of {node}")))
        // The priority comes last, so it says that the node is well otherwise.
        .or_else(|| (local.config.priority == 0).then(|| "its [endpoint] priority is 0".to_owned()))
}
