//! All connections of a transaction, while the relay uses none.

pub(crate) mod ask;
pub(crate) mod join;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use synapse_engine_identity::CellName;
use synapse_shard_map::Snapshot;
use synapse_shard_relay::{
    Binding, Bound, End, InternalExchange, Keep, Problem, Relay, Room, Row, handover, inspect, internal,
};

use crate::branches::ask::{Asker, Cancel, Failure, all_or_worst};
use crate::coordinator::Attempts;
use crate::dispatcher::{Dispatcher, Turn};
use crate::distributed::sync::Begin;
use crate::distributed::{Distributed, sync};
use crate::multi_cell::short::history::History;
use crate::multi_cell::stream::Stream;
use crate::port::{Cells, Connection, Counted, Host, Node};
use crate::routing::Isolation;

/// What a task works with.
pub(crate) struct Branches<'a, C: Cells> {
    pub(crate) cells: &'a mut C,
    pub(crate) host: &'a C::Host,
    pub(crate) connections: Connections<'a, C::Connection>,
    pub(crate) ledger: &'a mut Ledger,
    pub(crate) attempts: &'a mut Attempts<C>,
    /// When the `statement_timeout` of a multi-cell query ends. Each server knows only its own share of that time.
    pub(crate) deadline: Option<Duration>,
}

/// What the tasks of one distributed transaction note for each other.
#[derive(Default)]
pub(crate) struct Ledger {
    /// The digests of the changes of `main` that the other cells have followed.
    pub(crate) batches: Vec<[u8; 32]>,
    /// Under `REPEATABLE READ`: the snapshots of all branches, once they have been found to agree.
    pub(crate) snapshots: Vec<Snapshot>,
    /// By the names of the client's portals.
    pub(crate) streams: BTreeMap<Box<[u8]>, Stream>,
    /// Whether the branches were released for a retry, and the connection of the first can serve others.
    pub(crate) is_first_free: bool,
    /// If the transaction is one query that might do without it: that query's history, and when it began.
    pub(crate) timed: Option<(Arc<History>, Duration)>,
}

/// One connection for each cell.
pub(crate) struct Connections<'a, T> {
    /// The relay goes on with this one.
    pub(crate) active: &'a mut T,
    pub(crate) parked: &'a mut Vec<T>,
}

impl<T: Connection> Connections<'_, T> {
    pub(crate) fn all(&self) -> impl Iterator<Item = &T> {
        std::iter::once(&*self.active).chain(self.parked.iter())
    }

    pub(crate) fn all_mut(&mut self) -> impl Iterator<Item = &mut T> {
        std::iter::once(&mut *self.active).chain(self.parked.iter_mut())
    }

    pub(crate) fn cells(&self) -> BTreeSet<CellName> {
        self.all().map(|branch| branch.node().cell()).collect()
    }

    pub(crate) fn active_cell(&self) -> CellName {
        self.active.node().cell()
    }

    pub(crate) fn get(&mut self, cell: CellName) -> Result<&mut T, Failure> {
        self.all_mut()
            .find(|branch| branch.node().cell() == cell)
            .ok_or(Failure::Lost)
    }

    pub(crate) fn activate(&mut self, cell: CellName) {
        if let Some(wanted) = self.parked.iter_mut().find(|branch| branch.node().cell() == cell) {
            std::mem::swap(self.active, wanted);
        }
    }
}

/// The session with one of its connections.
pub(crate) fn turn_on<'a, C: Cells>(cells: &'a mut C, connection: &'a mut C::Connection) -> Turn<'a> {
    let (relay, state) = cells.session();
    state.server.cell = connection.node().cell();
    Turn::new(
        state,
        Binding {
            relay,
            backend: connection.backend(),
        },
    )
}

/// The first value of `rows` is when the branch began, in seconds with six decimals.
pub(crate) fn note_begin(host: &impl Host, branch: &impl Connection, rows: &[Row]) {
    let began = rows
        .first()
        .and_then(|row| row.first()?.as_ref()?.replace('.', "").parse().ok());
    if let Some(began) = began {
        host.add_branch(
            branch.node().cell(),
            synapse_shard_twophase::ServerProcess {
                pid: branch.pid(),
                began,
            },
        );
    }
}

impl<'a, C: Cells> Branches<'a, C> {
    pub(crate) fn relay(&mut self) -> &mut Relay {
        self.cells.session().0
    }

    pub(crate) fn state(&mut self) -> &mut Dispatcher {
        let (relay, state) = self.cells.session();
        state.follow(relay);
        state
    }

    pub(crate) fn distributed(&mut self) -> &mut Distributed {
        &mut self.state().routing().distributed
    }

    /// The session with the active branch.
    pub(crate) fn turn(&mut self) -> Turn<'_> {
        turn_on(self.cells, self.connections.active)
    }

    /// The session with a branch that has the transaction's savepoints and settings before what is put for it next.
    pub(crate) fn turn_in(&mut self, cell: CellName) -> Result<Turn<'_>, Failure> {
        let branch = self.connections.get(cell)?;
        self.cells.follow_types(branch);
        let mut turn = turn_on(self.cells, branch);
        let owed = sync::catch_up(&mut turn);
        if !owed.is_empty() {
            turn.binding.backend.ask(&owed);
        }
        Ok(turn)
    }

    /// The cell of the first branch.
    pub(crate) fn first(&mut self) -> CellName {
        let active = self.connections.active_cell();
        self.state().first_branch().unwrap_or(active)
    }

    pub(crate) fn asker(&self) -> Asker<'a, C::Host> {
        Asker::new(self.host, self.deadline)
    }

    /// The relay has left the active branch.
    pub(crate) fn park(&mut self) {
        sync::park(&mut self.turn());
    }

    /// The relay goes on with the active branch.
    pub(crate) fn resume(&mut self) {
        sync::resume(&mut self.turn());
        self.cells.resume(self.connections.active);
    }

    /// Runs a query on the active branch.
    pub(crate) async fn ask(&mut self, sql: &str) -> Result<Vec<Row>, Failure> {
        let asker = self.asker();
        let answer = asker.ask_or_cancel(self.connections.active, &[sql]).await;
        asker.finish(self.relay());
        answer
    }

    /// Ends what the client has sent to the active branch, so that its statement timeout does not run on.
    pub(crate) async fn end_clients_exchange(&mut self) -> Result<(), Failure> {
        if self.connections.active.backend().awaits_sync() {
            self.ask("").await?;
        }
        Ok(())
    }

    /// Learns the transaction's settings, if they may have changed. Returns false if it should first try to do with one cell.
    pub(crate) async fn read_first(&mut self, begin: Begin) -> Result<bool, Failure> {
        let (here, first) = (
            self.connections.active_cell(),
            self.state().first_branch().ok_or(Failure::Lost)?,
        );
        self.connections.activate(first);
        let mut may_join = true;
        if let Some(queries) = sync::question(&mut self.turn(), begin) {
            let asker = self.asker();
            let rows = asker.ask_all(self.connections.active, &queries, Cancel::Allowed).await;
            asker.finish(self.relay());
            let rows = rows?;
            note_begin(self.host, self.connections.active, &rows);
            may_join = sync::hear_first(self.state().routing(), &rows);
        }
        self.connections.activate(here);
        Ok(may_join)
    }

    /// Puts a statement for a branch, whose answer [`Branches::answers`] fetches.
    pub(crate) fn put(&mut self, cell: CellName, statement: &Bound) -> Result<(), Failure> {
        internal::run(&mut self.turn_in(cell)?.binding, statement);
        Ok(())
    }

    pub(crate) async fn answer(&mut self, cell: CellName, keep: Keep) -> Result<InternalExchange, Failure> {
        let mut answers = self.answers(vec![(cell, InternalExchange::keeping(keep))]).await?;
        answers.pop().ok_or(Failure::Lost)
    }

    /// The answers of these cells, with their rows in this room.
    pub(crate) async fn rows_of(
        &mut self,
        cells: &[CellName],
        room: &Arc<Room>,
    ) -> Result<Vec<InternalExchange>, Failure> {
        let keep = |cell: &CellName| (*cell, InternalExchange::keeping(Keep::Messages(Arc::clone(room))));
        let asked = Vec::from_iter(cells.iter().map(keep));
        self.answers(asked).await
    }

    /// Ends what has been put for these cells, and waits for all. The answers come in the same order.
    pub(crate) async fn answers(
        &mut self,
        cells: Vec<(CellName, InternalExchange)>,
    ) -> Result<Vec<InternalExchange>, Failure> {
        let (asker, mut asked) = (self.asker(), Vec::new());
        let mut branches = Vec::from_iter(self.connections.all_mut());
        for (cell, exchange) in cells {
            let at = branches.iter().position(|branch| branch.node().cell() == cell);
            let branch = branches.swap_remove(at.ok_or(Failure::Lost)?);
            branch.backend().ask("");
            asked.push(asker.answer_or_stop_others(branch, exchange));
        }
        let answers = join_all(asked).await;
        asker.finish(self.relay());
        all_or_worst(answers)
    }

    /// [`Task::Undo`](crate::coordinator::Task::Undo). Other transactions may wait for what the branches give up.
    pub(crate) async fn undo(&mut self) -> Result<(), Failure> {
        let asker = self.asker();
        for branch in self.connections.parked.iter_mut() {
            let cell = branch.node().cell();
            let sql = turn_on(self.cells, branch).distributed().take_owed(cell);
            if !sql.is_empty() {
                asker.ask(branch, &[&sql]).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn roll_back(&mut self, end: End) -> Result<(), Failure> {
        self.roll_back_all().await;
        self.end(end, None);
        Ok(())
    }

    /// Whether the transaction can let go of its connections, and be repeated. Another one may take a lock that it gives up, and its
    /// repeat would not see what that one writes, unless each statement takes a snapshot.
    pub(crate) fn can_release(&mut self) -> bool {
        let has_own_snapshots = self.state().isolation() == Isolation::ReadCommitted;
        self.turn().binding.can_start_over() && (has_own_snapshots || !self.distributed().has_locked)
    }

    /// The transaction is repeated in the next turn.
    fn begin_again(&mut self) -> Failure {
        self.state().routing().has_released = true;
        self.relay().begin_again();
        Failure::ReleasedForRetry
    }

    /// The transaction will be repeated. Commits wait meanwhile, so it leaves its connections fit for that.
    pub(crate) async fn release_for_retry(&mut self) -> Failure {
        self.roll_back_all().await;
        self.give_back_parked();
        let binding = &mut self.turn().binding;
        let is_free = !inspect::has_changed_state(binding) && handover::release_unread(binding);
        self.ledger.is_first_free = is_free;
        if !is_free {
            self.host.count(Counted::Rerouted);
        }
        self.begin_again()
    }

    /// No branch is open any more. The client gets the answer to what has ended the transaction.
    pub(crate) fn end(&mut self, end: End, warning: Option<Problem>) {
        if let (Some((history, began)), End::Committed) = (self.ledger.timed.take(), &end) {
            history.has_run(self.host.now() - began);
        }
        self.give_back_parked();
        self.resume();
        if let Some(warning) = warning {
            self.relay().warn(&warning);
        }
        let mut turn = self.turn();
        turn.routing().forget_branches();
        turn.binding.transaction_ended(end);
    }

    /// The further connections have had no transaction, and the relay goes on as if there had been none of them.
    pub(crate) fn leave_others(&mut self) {
        self.give_back_parked();
        self.state().routing().forget_branches();
        self.cells.resume(self.connections.active);
    }

    /// A connection that is lost has rolled back too.
    async fn roll_back_all(&mut self) {
        let (asker, mut asked) = (self.asker(), Vec::new());
        for branch in self.connections.all_mut() {
            asked.push(asker.end(branch, "ROLLBACK"));
        }
        join_all(asked).await;
        asker.finish(self.relay());
    }

    /// The first branch stays, as the active one.
    fn give_back_parked(&mut self) {
        let first = self.first();
        self.connections.activate(first);
        self.give_back(&self.connections.cells());
    }

    /// The parked connections to these cells have no transaction any more.
    pub(crate) fn give_back(&mut self, cells: &BTreeSet<CellName>) {
        let is_meant = |branch: &mut C::Connection| cells.contains(&branch.node().cell());
        for mut branch in self.connections.parked.extract_if(.., is_meant) {
            if handover::release_unread(&mut turn_on(self.cells, &mut branch).binding) {
                branch.give_back();
            }
        }
    }
}
