//! Owns a transaction's branches, and does the work for which the dispatcher has stopped the relay.

use std::pin::pin;

use futures_util::future::{Either, select};
use synapse_engine_identity::CellName;
use synapse_shard_map::Needs;
use synapse_shard_relay::{End, Step};

use crate::branches::ask::Failure;
use crate::branches::join::Reserved;
use crate::branches::{Branches, Connections, Ledger};
use crate::each_cell::Maintenance;
use crate::locate::wanted::Wanted;
use crate::multi_cell::retries::SnapshotRetries;
use crate::multi_cell::{Query, run};
use crate::port::{Cells, Host};
use crate::split::{copy, parents};
use crate::{broadcast, claims, commit, constraints, each_cell, locate, one_cell};

/// Work on a transaction's connections. The client's message stays where it is meanwhile, and is tried again afterwards.
#[derive(Debug)]
pub(crate) enum Task {
    /// The next statement runs in this cell.
    Switch(CellName),
    /// The other branches undo what the present one has undone.
    Undo,
    /// They check the constraints that have become immediate.
    CheckConstraints,
    /// The other branches begin these `COPY`s.
    BeginCopies(Vec<(CellName, String)>),
    /// They get the data that has come.
    Copy,
    /// The other cells follow what `main` has changed.
    Broadcast,
    /// They search for the unique values that the last statement has claimed.
    Claims,
    /// The next statement waits until some cell serves these shards.
    Map(Needs),
    /// They look for the rows of the next statement.
    Locate(Wanted),
    /// They look for the parents of its new rows.
    Parents,
    /// The other cells run the next statement, each on a connection of its own.
    EachCell(Maintenance),
    MultiCellQuery(Query),
    /// The client wants so many rows of a portal that stands for those of several cells.
    Fetch(Box<[u8]>, Option<u64>),
    /// The transaction will read all cells. If it has one snapshot, they take theirs now, while it can still be repeated.
    Snapshots,
    Commit,
    RollBack,
}

/// The connections of one session besides the one that its relay uses. It is empty for a transaction in one cell.
pub struct Coordinator<C: Cells> {
    open: Option<Box<Open<C>>>,
    attempts: Attempts<C>,
}

/// A distributed transaction.
struct Open<C: Cells> {
    host: C::Host,
    parked: Vec<C::Connection>,
    ledger: Ledger,
}

/// What one attempt at a transaction leaves for the next.
pub(crate) struct Attempts<C: Cells> {
    pub(crate) reserved: Option<Box<Reserved<C::Connection>>>,
    pub(crate) snapshot_retries: Option<Box<SnapshotRetries<<C::Host as Host>::Node>>>,
    /// Whether the deciding branch of the last broadcast has failed, and could not be prepared.
    pub(crate) was_unpreparable: bool,
}

/// How a turn goes on after a task.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// With the relay.
    Relay,
    /// The turn's connection is to be closed. The relay knows what follows.
    Leave,
    /// The turn ends as after this step of the relay.
    Step(Step),
}

impl<C: Cells> Default for Coordinator<C> {
    fn default() -> Self {
        let attempts = Attempts {
            reserved: None,
            snapshot_retries: None,
            was_unpreparable: false,
        };
        Coordinator { open: None, attempts }
    }
}

impl<C: Cells> Coordinator<C> {
    /// Comes after [`Step::Paused`]. Afterwards `active` is the connection with which the relay goes on.
    ///
    /// When `departure` returns, the client has gone and [`Host::interruption`] says so. The session then ends.
    pub async fn run(
        &mut self,
        cells: &mut C,
        active: &mut C::Connection,
        departure: impl Future<Output = ()>,
    ) -> Next {
        let task = cells
            .session()
            .1
            .task
            .take()
            .expect("the dispatcher stops the relay only for a task");
        let new = || {
            Box::new(Open {
                host: cells.host(),
                parked: Vec::new(),
                ledger: Ledger::default(),
            })
        };
        let mut open = self.open.take().unwrap_or_else(new);
        let Open { host, parked, ledger } = &mut *open;
        let connections = Connections { active, parked };
        let mut branches = Branches {
            cells,
            host,
            connections,
            ledger,
            attempts: &mut self.attempts,
            deadline: None,
        };
        let done = match select(pin!(carry_out(&mut branches, *task)), pin!(departure)).await {
            Either::Left((done, _)) => done,
            Either::Right(((), work)) => {
                let stopped = work.await;
                tracing::debug!(?stopped, "a client has gone during a task");
                Err(Failure::Left)
            }
        };
        match done {
            Ok(()) => {
                self.open = branches.state().first_branch().map(|_| open);
                Next::Relay
            }
            Err(Failure::ReleasedForRetry) if branches.ledger.is_first_free => Next::Step(Step::Elsewhere),
            Err(Failure::ReleasedForRetry) => Next::Leave,
            Err(Failure::Refused(problem)) if !branches.turn().binding.is_bound() => {
                branches.attempts.reserved = None;
                branches.relay().fail(problem);
                Next::Leave
            }
            Err(Failure::Refused(problem)) => Next::Step(Step::Lost(Some(Box::new(problem)))),
            Err(Failure::Left) => Next::Step(Step::End),
            Err(Failure::Lost) => Next::Step(Step::Lost(None)),
        }
    }

    /// The host of the open distributed transaction. Its deadlocks also end statements that the relay runs.
    #[must_use]
    pub fn host(&self) -> Option<&C::Host> {
        self.open.as_ref().map(|open| &open.host)
    }

    /// Whether [`Coordinator::reserve`] has to come before the next turn.
    #[must_use]
    pub fn reserves(&self) -> bool {
        self.attempts.reserved.is_some()
    }

    /// Takes the connections for a repeat, in the order of their cells. Returns false if the transaction has failed instead.
    pub async fn reserve(&mut self, cells: &mut C) -> bool {
        let Some(mut reserved) = self.attempts.reserved.take() else {
            return true;
        };
        let filled = reserved.fill(cells).await;
        self.attempts.reserved = filled.is_ok().then_some(reserved);
        filled.map_err(|problem| cells.session().0.fail(problem)).is_ok()
    }

    /// The reserved connection to this cell.
    pub fn take_reserved(&mut self, cell: CellName) -> Option<C::Connection> {
        self.attempts.reserved.as_mut()?.take(cell)
    }

    /// The turn is over. The other branches are closed, which rolls them back.
    pub fn end_turn(&mut self) {
        (self.open, self.attempts.reserved) = (None, None);
    }

    /// No repeat for snapshots that have not agreed follows. Commits that were held back for it go on.
    pub fn end_retries(&mut self) {
        self.attempts.snapshot_retries = None;
    }
}

async fn carry_out(branches: &mut Branches<'_, impl Cells>, task: Task) -> Result<(), Failure> {
    if !matches!(task, Task::Copy) {
        copy::fail_open(branches).await?;
    }
    match task {
        Task::Switch(cell) => one_cell::switch(branches, cell).await,
        Task::Undo => branches.undo().await,
        Task::CheckConstraints => constraints::check(branches).await,
        Task::BeginCopies(texts) => copy::begin_others(branches, texts).await,
        Task::Copy => copy::feed_others(branches).await,
        Task::Broadcast => broadcast::run(branches).await,
        Task::Claims => Box::pin(claims::run(branches)).await,
        Task::Map(needs) => Box::pin(one_cell::await_map(branches, needs)).await,
        Task::Locate(wanted) => Box::pin(locate::search::run(branches, &wanted)).await,
        Task::Parents => Box::pin(parents::run(branches)).await,
        Task::EachCell(work) => each_cell::run(branches, &work).await,
        Task::MultiCellQuery(query) => Box::pin(run::query(branches, query)).await,
        Task::Fetch(portal, limit) => Box::pin(run::fetch(branches, portal, limit)).await,
        Task::Snapshots => Box::pin(run::take_snapshots(branches)).await,
        Task::Commit => commit::run(branches).await,
        Task::RollBack => branches.roll_back(End::RolledBack).await,
    }
}
