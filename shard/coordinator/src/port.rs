//! What the coordinator needs of the world. The endpoint has it on sockets, and the tests have it scripted.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::{Either, select};
use synapse_engine_identity::CellName;
use synapse_shard_classify::Catalog;
use synapse_shard_planner::Strategy;
use synapse_shard_relay::{Backend, CommitId, InternalExchange, Problem, Relay, Settings};
use synapse_shard_twophase::WriterRequest;

use crate::dispatcher::Dispatcher;
use crate::multi_cell::plans::Plans;
use crate::multi_cell::short::looks::LastLook;

/// The SQLSTATE for a statement that [yields](Host::yields). No client sees it.
pub const YIELDED: &str = "57P98";

/// One client's session at its endpoint.
pub trait Cells: Send {
    /// A connection to a cell.
    type Connection: Connection<Node = <Self::Host as Host>::Node>;
    /// See [`Cells::host`].
    type Host: Host;

    /// The session's state.
    fn session(&mut self) -> (&mut Relay, &mut Dispatcher);

    /// The startup message of the session's connections.
    fn startup(&self) -> &Settings;

    /// Begins to watch a transaction for deadlocks, until the host is dropped.
    fn host(&self) -> Self::Host;

    /// Gives the dispatcher the latest map.
    fn follow_map(&mut self);

    /// Takes a connection from a pool. The client has waited for so long already.
    fn borrow(
        &mut self,
        cell: CellName,
        access: Access,
        freshness: Freshness,
        waited: Duration,
    ) -> impl Future<Output = Result<Self::Connection, Problem>> + Send;

    /// This connection is about to become a branch.
    fn enlist(&mut self, connection: &mut Self::Connection);

    /// The next messages go to this connection, whose types may have other numbers.
    fn follow_types(&mut self, connection: &Self::Connection);

    /// The relay goes on with this connection.
    fn resume(&mut self, connection: &Self::Connection);

    /// Sends the client its output, until the relay has room for more.
    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Lost>>;
}

/// What the branches of one transaction use at the same time.
pub trait Host: Send + Sync {
    /// A node of a cell.
    type Node: Node;

    /// The time since some fixed moment.
    fn now(&self) -> Duration;

    /// Returns after this time.
    fn sleep(&self, time: Duration) -> impl Future<Output = ()> + Send;

    /// A number that nobody can guess.
    fn random(&self) -> u128;

    /// Does long work where it holds up no other client. `None` if it has panicked.
    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Option<T>> + Send;

    /// The endpoint's limits.
    fn limits(&self) -> Limits;

    /// The catalogue, with a version that is not newer than it.
    fn catalog(&self) -> (u64, Arc<Catalog>);

    /// The plans that all sessions share.
    fn plans(&self) -> &Plans;

    /// Adds one to a metric.
    fn count(&self, event: Counted);

    /// The present writer of a cell.
    fn writer(&self, cell: CellName) -> Option<Self::Node>;

    /// Waits until a cell has a writer.
    fn await_writer(&self, cell: CellName) -> impl Future<Output = Self::Node> + Send;

    /// Whether a cell takes writes now.
    fn serves(&self, cell: CellName) -> bool;

    /// Returns when a wait for a connection to this cell may be a part of a circle: its pool is full, or its writer hands over.
    fn may_wait_in_circle(&self, cell: CellName) -> impl Future<Output = ()> + Send;

    /// What has become of a commit whose answer was lost. `None` if it has failed, or is void. One that stands may have a warning.
    fn ask_outcome(
        &self,
        node: &Self::Node,
        commit_id: CommitId,
    ) -> impl Future<Output = Result<Option<Option<Problem>>, Problem>> + Send;

    /// The error of a client that has cancelled its statement, or whose session is to end. That wakes the session.
    fn interruption(&self) -> Option<Problem>;

    /// The client's cancel request has been acted on.
    fn cancel_done(&self);

    /// Has all that the session waits for polled again.
    fn wake(&self);

    /// The transaction has a branch in this cell. The first one gives it its age.
    fn add_branch(&self, cell: CellName, process: synapse_shard_twophase::ServerProcess);

    /// Whether the transaction waits for a server.
    fn waits(&self, waits: bool);

    /// Whether the waiting statement is the victim of any circle that it is in, and gets [`YIELDED`].
    fn yields(&self, yields: bool);

    /// The error for the waiting statement, if it is the victim of a deadlock. That wakes the session. The caller has to cancel it.
    fn take_deadlock(&self) -> Option<Problem>;
}

/// A server connection in the hands of a session.
pub trait Connection: Send {
    /// A node of a cell.
    type Node: Node;

    /// The node of its server.
    fn node(&self) -> &Self::Node;

    /// What it was borrowed for.
    fn access(&self) -> Access;

    /// The connection's process on the server.
    fn pid(&self) -> u32;

    /// The connection's protocol state.
    fn backend(&mut self) -> &mut Backend;

    /// What the coordinator keeps on it, also for other sessions.
    fn last_look(&mut self) -> &mut LastLook;

    /// Sends what it can of [`Backend::output`]. If that is not all, the task is woken when it can send more.
    fn send(&mut self, context: &mut Context<'_>) -> Result<(), Lost>;

    /// Gives [`Backend::hear_internal`] what has come, and returns how many bytes that were. With 0 the task is woken when there are some.
    fn receive(&mut self, exchange: &mut InternalExchange, context: &mut Context<'_>) -> Result<usize, Lost>;

    /// Cancels its statement. Returns whether the server has got the request.
    fn cancel(&mut self) -> impl Future<Output = bool> + Send;

    /// Closes it, so that the server rolls back what is open, and calls [`Backend::abandon`].
    fn close(&mut self);

    /// Returns it to its pool. A connection that is dropped is closed.
    fn give_back(self);
}

/// The daemon of a node, for as long as it keeps its role and its server.
pub trait Node: Clone + Send + Sync {
    /// The node's cell.
    fn cell(&self) -> CellName;

    /// Asks the writer. `None` if it has failed, or is gone.
    fn ask(&self, request: WriterRequest) -> impl Future<Output = Option<WriterAnswer>> + Send;

    /// Sends the writer a request that needs no answer.
    fn tell(&self, request: WriterRequest);

    /// Whether it has lost its role or its server.
    fn is_gone(&self) -> bool;

    /// Returns when it is gone.
    fn gone(&self) -> impl Future<Output = ()> + Send;

    /// Whether all members of its cell know carriers.
    fn carries(&self) -> bool;

    /// Whether its server has the functions for the order of commits, and for locks on reference tables. Version 0.2.0 lacks them.
    fn proves_order(&self) -> bool;

    /// How its server compares texts otherwise than that of `main`, if it does.
    fn other_locale(&self) -> Option<String>;
}

/// What a writer answers to a [`WriterRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriterAnswer {
    /// Yes or no.
    Whether(bool),
    /// The number of the stream that reads prepared branches.
    Stream(u64),
    /// Why it will not succeed, also when it is asked again.
    Refused(String),
}

/// A port of the endpoint, and the kind of its server connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// On a cell's writer.
    Write,
    /// Read-only, on any node that is current.
    Read,
}

impl Access {
    /// The port's name for users.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Access::Write => "writer",
            Access::Read => "reader",
        }
    }
}

/// Which connection of a pool will do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// What the session would take itself.
    Usual,
    /// A new one, because a used one has failed.
    New,
}

/// The limits of `[endpoint]` that concern the coordinator.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// `wait-timeout`.
    pub wait: Duration,
    /// `query-timeout`.
    pub query: Option<Duration>,
    /// `gather-limit`.
    pub gather_bytes: usize,
}

/// What the endpoint has a metric for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counted {
    /// A transaction has closed or released its connections, and begins again.
    Rerouted,
    /// A transaction has committed in two phases.
    TwoPhaseCommit,
    /// The commit of one that has written in several cells was rolled back.
    CommitRolledBack,
    /// The outcome of such a commit is not known.
    CommitInDoubt,
    /// The snapshots of a statement's cells have not agreed.
    SnapshotRetry,
    /// A multi-cell query runs in this way.
    MultiCellQuery(Strategy),
    /// One has needed no transaction.
    ShortQuery,
}

/// A socket has failed, or its other side has gone.
#[derive(Debug)]
pub struct Lost;

/// The result of `work`, unless `stop` returns first.
pub(crate) async fn unless<T>(stop: impl Future<Output = ()>, work: impl Future<Output = T>) -> Option<T> {
    match select(pin!(work), pin!(stop)).await {
        Either::Left((done, _)) => Some(done),
        Either::Right(_) => None,
    }
}
