//! A session's state on its way to the cells, and what the endpoint calls.

use std::sync::Arc;

use synapse_engine_identity::{CellName, advisory};
use synapse_shard_classify::Cache;
use synapse_shard_map::{Found, Map, Needs, Shard, Version};
use synapse_shard_relay::wire::{Request, Response};
use synapse_shard_relay::{
    Binding, DIVERGED, Direct, Driver, Ended, Exchange, Need, Phase, Pooling, Problem, Relay, Room, Sent, Stalled,
    Status, Step, rolled_back,
};
use synapse_shard_sql::Redirects;

use crate::broadcast::Framing;
use crate::claims::Upserted;
use crate::coordinator::Task;
use crate::defaults::Asking;
use crate::distributed::Distributed;
use crate::locate::{Guesses, Locating};
use crate::multi_cell::Answered;
use crate::routing::{EVERYTHING, Isolation, Misroute, Routing, too_late_for_cell};
use crate::search_path::SearchPath;
use crate::split::Splitting;
use crate::split::copy::Copying;
use crate::{answers, defaults, first_cell, requests};

/// By this lock a writer holds commits back, while a read of several cells takes its snapshots.
const AWAITS_READS: &str = concat!(
    ", CASE WHEN pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL \
    THEN pg_catalog.pg_advisory_xact_lock_shared(",
    advisory!(lock commit),
    ") END"
);
/// How many transaction blocks of a session expect to read all cells, after one has found that out too late. A pool may give the
/// retry to any session, and each has to remember it until then.
const READS_EXPECTED: u16 = 1_000;

/// Brings each statement of one session to its cell. Without a map it leaves all to the relay.
#[derive(Debug, Default)]
pub struct Dispatcher {
    pub(crate) map: Option<Arc<Map>>,
    /// A cell that is nearer than `main`.
    pub(crate) near: Option<CellName>,
    /// Whether the session has got its connection only because that cell is near.
    pub(crate) is_near: bool,
    /// The server of the connection in use.
    pub(crate) server: Server,
    /// `None` until a statement of the transaction has been routed.
    pub(crate) routing: Option<Box<Routing>>,
    pub(crate) progress: Progress,
    /// Why the relay has stopped, until the coordinator takes it.
    pub(crate) task: Option<Box<Task>>,
    pub(crate) path: SearchPath,
    pub(crate) guesses: Option<Arc<Guesses>>,
    /// What the last transaction has needed that may have drawn from a sequence. `currval` has its value there.
    pub(crate) drawn_with: Option<Box<Needs>>,
    /// Whether the session has called `setseed`.
    pub(crate) is_seeded: bool,
    /// Whether its `PREPARE` has made a statement whose `ON CONFLICT` can meet a row of another cell.
    pub(crate) has_prepared_upsert: bool,
    /// The shard that the last transaction counts for, until the endpoint has counted it.
    used_shard: Option<Shard>,
    /// How many statements have run in one cell, until the endpoint has counted them.
    pub(crate) routed: u64,
    /// So many further transaction blocks take their snapshots in all cells with their first query.
    pub(crate) reads_expected: u16,
}

/// What routing has to know of a connection's server.
#[derive(Clone, Copy, Debug, Default)]
pub struct Server {
    /// Its cell.
    pub cell: CellName,
    /// Whether it is a writer that has `synapse.check_snapshot`.
    pub checks_snapshots: bool,
    /// Whether every role can read its placement. Version 0.2.0 lacks that grant.
    pub shows_placement: bool,
}

/// How far the statements of the present exchange have come that do not simply run in one cell.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The `INSERT` at the cursor, if its rows go to several cells.
    pub(crate) splitting: Option<Box<Splitting>>,
    /// What has become of its last fragment, if that has run in a savepoint.
    pub(crate) upserted: Option<Upserted>,
    pub(crate) copying: Option<Box<Copying>>,
    /// The statement at the cursor, if its rows are looked for.
    pub(crate) locating: Option<Box<Locating>>,
    /// The statement at the cursor, if a server is asked for its defaults.
    pub(crate) defaults: Option<Box<Asking>>,
    /// What the coordinator has made of the multi-cell query at the cursor.
    pub(crate) multi_cell: Option<Answered>,
    /// The memory of the rows in the last final query, until the server has them.
    pub(crate) room: Option<Arc<Room>>,
    pub(crate) framing: Framing,
    pub(crate) has_run_in_each_cell: bool,
}

/// A session with a connection to one cell.
pub(crate) struct Turn<'a> {
    pub(crate) binding: Binding<'a>,
    pub(crate) state: &'a mut Dispatcher,
}

impl Dispatcher {
    /// From now on the session routes by this map.
    pub fn follow_map(&mut self, relay: &mut Relay, map: Arc<Map>) {
        (self.map, relay.changes_servers, relay.with_commit) = (Some(map), true, AWAITS_READS);
    }

    /// From now on this cell runs what has the same answer in each.
    pub fn prefer(&mut self, near: Option<CellName>) {
        self.near = near;
    }

    /// From now on the session guesses the shards of rows together with others.
    pub fn share(&mut self, guesses: &Arc<Guesses>) {
        self.guesses = Some(Arc::clone(guesses));
    }

    /// [`Relay::need`]. Before the session gets a connection, its first statement with a key says in which cell.
    pub fn need(&mut self, relay: &mut Relay, cache: &mut Cache) -> Need {
        let need = relay.need(cache);
        self.follow(relay);
        if self.map.is_some() && need == Need::Server && relay.exchange.phase != Phase::Settling {
            first_cell::choose(self, relay, cache);
        }
        need
    }

    /// [`Binding::advance`]. After [`Step::Paused`], [`Coordinator::run`](crate::Coordinator::run) comes next.
    #[inline]
    pub fn advance(&mut self, binding: &mut Binding<'_>, server: Server, cache: &mut Cache) -> Option<Step> {
        if self.map.is_none() {
            return binding.advance(cache, &mut Direct);
        }
        self.server = server;
        let step = binding.advance(cache, self);
        self.follow(binding.relay);
        step.or_else(|| {
            self.distributed()?.take_undone().then_some(())?;
            self.task = Some(Box::new(Task::Undo));
            Some(Step::Paused)
        })
    }

    /// [`Binding::hear`], on the connection of the last [`Dispatcher::advance`].
    #[inline]
    pub fn hear(&mut self, binding: &mut Binding<'_>, bytes: &[u8]) {
        match self.map {
            None => binding.hear(bytes, &mut Direct),
            Some(_) => binding.hear(bytes, self),
        }
    }

    /// The cell for the session's next turn, which is `any` if all would do. `None` until the map has changed.
    pub fn cell(&mut self, relay: &mut Relay, any: CellName) -> Option<CellName> {
        self.follow(relay);
        let near = self.near.filter(|_| {
            let is_open = |routing: &Routing| routing.needs.is_empty() && !routing.shuns_near;
            relay.pooling != Pooling::Session && self.reads_expected == 0 && self.routing.as_deref().is_none_or(is_open)
        });
        self.is_near = near.is_some();
        match (&self.map, &mut self.routing) {
            (Some(map), Some(routing)) => routing.cell(map, near.unwrap_or(any)),
            _ => Some(near.unwrap_or(any)),
        }
    }

    /// The version of a cell's placement in the session's map.
    #[must_use]
    pub fn placement_version(&self, cell: CellName) -> Option<Version> {
        self.map.as_ref()?.version(cell)
    }

    /// Whether the last turn has ended because the cell has refused the route. [`Dispatcher::retry_route`] comes next.
    pub fn is_misrouted(&mut self, relay: &mut Relay) -> bool {
        self.follow(relay);
        self.routing
            .as_ref()
            .is_some_and(|routing| routing.misroute == Misroute::New)
    }

    /// The map has the placement that this cell has now. `before` is its version when the refused turn began.
    pub fn retry_route(&mut self, cell: CellName, before: Option<Version>) {
        if let (Some(map), Some(routing)) = (&self.map, &mut self.routing) {
            let is_explained = map.version(cell) != before || routing.is_switching(map);
            routing.misroute = if is_explained {
                Misroute::Known
            } else {
                Misroute::Lasting
            };
        }
    }

    /// How many statements have run in one cell since the last call, and the shard that the last transaction counts for.
    pub fn take_counts(&mut self, relay: &mut Relay) -> (u64, Option<Shard>) {
        self.follow(relay);
        (std::mem::take(&mut self.routed), self.used_shard.take())
    }

    /// Whether the coordinator's next work would be in vain without the client. What runs in several cells commits only for a client
    /// that is there, or has sent `COMMIT`.
    pub fn task_needs_client(&self, relay: &mut Relay, cache: &mut Cache) -> bool {
        !matches!(self.task.as_deref(), Some(Task::Commit | Task::EachCell(_))) && !relay.may_commit(false, cache)
    }

    /// Drops the state of what the relay has ended. It comes first in each call that reads such state.
    pub fn follow(&mut self, relay: &mut Relay) {
        let ended = relay.take_ended();
        if ended == Ended::Nothing || self.map.is_none() {
            return;
        }
        self.progress = Progress::default();
        if ended >= Ended::Attempt {
            self.path.settle();
        }
        match (ended, &mut self.routing) {
            (Ended::Transaction, routing) => self.used_shard = routing.take().and_then(|routing| routing.last_shard()),
            (Ended::Attempt, Some(routing)) => routing.forget_branches(),
            _ => {}
        }
    }

    pub(crate) fn routing(&mut self) -> &mut Routing {
        self.routing.get_or_insert_default()
    }

    pub(crate) fn distributed(&mut self) -> Option<&mut Distributed> {
        self.routing.as_mut().map(|routing| &mut routing.distributed)
    }

    /// The cell in which the transaction has begun, if it has several.
    pub(crate) fn first_branch(&self) -> Option<CellName> {
        self.routing.as_ref()?.distributed.first
    }

    /// The transaction's level, once its first branch has been asked.
    pub(crate) fn isolation(&self) -> Isolation {
        self.routing
            .as_ref()
            .map(|routing| routing.isolation)
            .unwrap_or_default()
    }

    /// Who has these.
    pub(crate) fn find(&self, needs: Needs) -> Found {
        self.map.as_ref().map_or(Found::Unknown, |map| map.find(needs))
    }

    /// Whether another cell than `main` may have shards.
    pub(crate) fn has_moved_shards(&self) -> bool {
        self.find(EVERYTHING) != Found::Cell(CellName::MAIN)
    }

    /// The first snapshot of the transaction has been too old for a further cell.
    pub(crate) fn expect_reads(&mut self) {
        self.reads_expected = READS_EXPECTED;
    }
}

impl Driver for Dispatcher {
    fn request(
        &mut self,
        binding: &mut Binding<'_>,
        message: Request<'_>,
        following: &[u8],
        cache: &mut Cache,
    ) -> Sent {
        Turn::of(self, binding).noting_draws(|turn| requests::send(turn, message, following, cache))?;
        (self.progress.locating, self.progress.defaults) = (None, None);
        Ok(())
    }

    fn takes_error(&mut self, binding: &mut Binding<'_>, error: Response<'_>) -> bool {
        answers::takes_error(&mut Turn::of(self, binding), error)
    }

    fn takes_tag(&mut self, binding: &mut Binding<'_>, tag: Response<'_>) -> bool {
        answers::takes_tag(&mut Turn::of(self, binding), tag)
    }

    fn takes_ready(&mut self, binding: &mut Binding<'_>, status: Status) -> bool {
        answers::takes_ready(&mut Turn::of(self, binding), status)
    }

    fn take_answer(&mut self, binding: &mut Binding<'_>, message: Response<'_>) {
        self.follow(binding.relay);
        if self.progress.defaults.as_mut().is_some_and(|it| it.hear(message)) {
            return;
        }
        match &mut self.progress.splitting {
            Some(splitting) => splitting.hear(message, binding.relay),
            None if self.progress.locating.as_mut().is_some_and(|it| it.hear(message)) => {}
            None => self.path.hear(message),
        }
    }

    fn divergence(&mut self, relay: &mut Relay) -> Problem {
        self.follow(relay);
        if self.routing.as_ref().is_some_and(|routing| routing.has_met_cell_late()) {
            self.expect_reads();
            return too_late_for_cell(DIVERGED);
        }
        let lasting = self.routing.as_ref().and_then(|routing| routing.divergence());
        lasting.unwrap_or_else(|| rolled_back(DIVERGED))
    }
}

impl<'a> Turn<'a> {
    pub(crate) fn new(state: &'a mut Dispatcher, binding: Binding<'a>) -> Self {
        state.follow(binding.relay);
        Turn { binding, state }
    }

    pub(crate) fn of(state: &'a mut Dispatcher, Binding { relay, backend }: &'a mut Binding<'_>) -> Self {
        Turn::new(state, Binding { relay, backend })
    }

    pub(crate) fn cell(&self) -> CellName {
        self.state.server.cell
    }

    pub(crate) fn exchange(&mut self) -> &mut Exchange {
        &mut self.binding.relay.exchange
    }

    pub(crate) fn routing(&mut self) -> &mut Routing {
        self.state.routing()
    }

    pub(crate) fn distributed(&mut self) -> &mut Distributed {
        &mut self.routing().distributed
    }

    /// Whether the transaction has failed. Every server then gives the same answer, so it stays where it is.
    pub(crate) fn has_failed(&self) -> bool {
        self.binding.relay.exchange.block == Status::Failed
    }

    /// Stops the relay for the coordinator. The server owes no answer.
    pub(crate) fn pause(&mut self, task: Task) -> Stalled {
        self.state.task = Some(Box::new(task));
        self.binding.stop(Step::Paused);
        Stalled
    }

    /// A task has failed. The client gets this error for its statement, and the transaction fails as after any error.
    pub(crate) fn refuse(&mut self, problem: Problem) {
        self.binding.refuse(problem);
        self.binding.backend.flush();
    }

    /// Whether the transaction has begun in another cell than the one in use.
    pub(crate) fn is_in_further_cell(&self) -> bool {
        self.state.first_branch().is_some_and(|first| first != self.cell())
    }

    /// The functions that would know only the server in use.
    pub(crate) fn redirects(&self) -> Redirects {
        let is_later = self.is_in_further_cell();
        let calls = (Redirects::SETS.with(Redirects::CLOCK, is_later)).with(Redirects::DRAWS, !self.cell().is_main());
        calls.with(Redirects::DEFAULTS, is_later && defaults::is_catalogue_valid(self))
    }

    /// Tells the relay what to change in the statement at the cursor.
    pub(crate) fn redirect(&mut self) {
        let said = self.state.progress.defaults.as_deref().and_then(Asking::answer);
        self.binding.relay.timed = said.filter(|_| self.is_in_further_cell()).cloned();
        self.binding.relay.redirects = self.redirects();
    }

    /// If the work draws from a sequence, a later `currval` is routed to the same cell.
    pub(crate) fn noting_draws<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.binding.relay.draws();
        let done = work(self);
        if let Some(routing) = self
            .state
            .routing
            .as_ref()
            .filter(|_| self.binding.relay.draws() != before)
        {
            **self.state.drawn_with.get_or_insert_default() = routing.needs_of_last(self.state.server.cell);
        }
        done
    }
}
