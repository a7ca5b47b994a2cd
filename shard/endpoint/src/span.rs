//! The connections of a transaction in several cells. The relay works on one, and the others are parked here.

mod across;
mod ask;
mod broadcast;
mod commit;
mod copy;
mod departure;
mod join;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use futures_util::future::join_all;
use synapse_engine_identity::CellName;
use synapse_shard_map::Snapshot;
use synapse_shard_relay::{End, Isolation, Problem, Row, Step, Task};
use synapse_shard_socket::now;
use synapse_shard_span::Backend;

use crate::deadlocks::Watch;
use crate::session::{Checkout, Session};
use across::{Branches, Spread};
pub(crate) use across::{Discords, Plans};
use ask::{Asker, Failure};
use departure::Departure;
pub(crate) use join::Reserved;

pub(crate) struct Span {
    parked: Vec<Checkout>,
    pub(crate) watch: Watch,
    /// The digests of the changes of `main` that the other cells have followed.
    batches: Vec<[u8; 32]>,
    /// Under `REPEATABLE READ`: those of all branches, once they have been found to agree.
    snapshots: Vec<Snapshot>,
    /// By the names of the client's portals.
    spreads: BTreeMap<Box<[u8]>, Spread>,
    /// Whether it has given way, and the connection of its home can serve others.
    is_home_free: bool,
}

/// How a turn goes on after a task.
pub(crate) enum Next {
    Relay,
    /// All its connections are to be closed. The relay knows what follows.
    Leave,
    /// The same, but it does not know yet.
    Step(Step),
}

impl Span {
    /// The connection to a cell, wherever it is.
    fn branch<'a>(&'a mut self, active: &'a mut Checkout, cell: CellName) -> Option<&'a mut Checkout> {
        let mut all = std::iter::once(active).chain(&mut self.parked);
        all.find(|it| it.node_pools.cell == cell)
    }

    fn activate(&mut self, active: &mut Checkout, cell: CellName) {
        if let Some(wanted) = self.parked.iter_mut().find(|it| it.node_pools.cell == cell) {
            std::mem::swap(active, wanted);
        }
    }

    /// The first value of `rows` is when the branch began, in seconds with six decimals.
    fn note_begin(&self, branch: (CellName, u32), rows: &[Row]) {
        let began = rows
            .first()
            .and_then(|row| row.first()?.as_ref()?.replace('.', "").parse().ok());
        if let ((cell, pid), Some(began)) = (branch, began) {
            self.watch.add(cell, Backend { pid, began });
        }
    }
}

impl Session {
    /// The client's statement stays where it is meanwhile. `active` is the connection with which the relay goes on.
    pub(crate) async fn carry_out(&mut self, task: Task, active: &mut Checkout) -> Next {
        let mut span = self.span.take().unwrap_or_else(|| {
            Box::new(Span {
                parked: Vec::new(),
                batches: Vec::new(),
                snapshots: Vec::new(),
                spreads: BTreeMap::new(),
                is_home_free: false,
                watch: Watch::new(&self.endpoint, &self.client),
            })
        });
        let done = self.task_for_client(task, &mut span, active).await;
        match done {
            Ok(()) => {
                self.span = self.relay.home().map(|_| span);
                Next::Relay
            }
            Err(Failure::GivenWay) if span.is_home_free => Next::Step(Step::Elsewhere),
            Err(Failure::GivenWay) => Next::Leave,
            Err(Failure::Refused(problem)) if !self.binding(active).is_bound() => {
                self.reserved = None;
                self.relay.fail(problem);
                Next::Leave
            }
            Err(Failure::Refused(problem)) => Next::Step(Step::Lost(Some(Box::new(problem)))),
            Err(Failure::Left) => Next::Step(Step::End),
            Err(Failure::Lost) => Next::Step(Step::Lost(None)),
        }
    }

    /// If the client goes meanwhile, what waits is cancelled, and the session ends.
    async fn task_for_client(&mut self, task: Task, span: &mut Span, active: &mut Checkout) -> Result<(), Failure> {
        let (endpoint, client) = (Arc::clone(&self.endpoint), Arc::clone(&self.client));
        let needs_client = endpoint.with_cache(|cache| self.binding(active).task_needs_its_client(task, cache));
        let departure = Departure::watch(self);
        let done = {
            let mut work = pin!(self.task(task, span, active));
            tokio::select! {
                biased;
                done = &mut work => done,
                () = departure.happens(), if needs_client => {
                    client.kill();
                    let stopped = work.await;
                    tracing::debug!(address = %client.who.address, ?task, ?stopped, "a client has gone during a task");
                    Err(Failure::Left)
                }
            }
        };
        departure.end(self);
        done
    }

    async fn task(&mut self, task: Task, span: &mut Span, active: &mut Checkout) -> Result<(), Failure> {
        if task != Task::Copy && span.copying().next().is_some() {
            self.fail_copies(span).await?;
        }
        match task {
            Task::Switch(cell) => self.switch(span, active, cell).await,
            Task::Undo => self.undo(span).await,
            Task::BeginCopies => self.begin_copies(span, active).await,
            Task::Copy => self.copy(span, active).await,
            Task::Broadcast => self.broadcast(span, active).await,
            Task::EachCell => self.run_in_each_cell(span, active).await,
            Task::Across => Box::pin(Branches::new(self, span, active).across()).await,
            Task::Fetch => Box::pin(Branches::new(self, span, active).fetch()).await,
            Task::Snapshots => Box::pin(Branches::new(self, span, active).prepare_reads()).await,
            Task::Commit => self.commit(span, active).await,
            Task::RollBack => self.roll_back(span, active, End::RolledBack).await,
        }
    }

    async fn switch(&mut self, span: &mut Span, active: &mut Checkout, cell: CellName) -> Result<(), Failure> {
        self.binding(active).park();
        let may_join = self.relay.home() == Some(cell) || self.read_home(span, active).await?;
        if active.server.backend.awaits_sync() {
            self.ask(span, active, "").await?;
        }
        if !may_join {
            return Ok(());
        }
        let mut branches = Branches::new(self, span, active);
        let joined = match branches.session.relay.isolation() {
            Isolation::RepeatableRead if branches.session.relay.home() != Some(cell) => {
                Box::pin(branches.join_together(cell)).await
            }
            Isolation::ReadCommitted | Isolation::RepeatableRead | Isolation::Serializable => {
                branches.join([cell]).await
            }
        };
        let joined = match joined {
            Ok(()) => Box::pin(branches.follow_locks([cell])).await,
            failure => failure,
        };
        if let Err(Failure::Refused(problem)) = joined {
            self.binding(active).cannot_switch(problem);
            return Ok(());
        }
        joined?;
        span.activate(active, cell);
        let sql = self.binding(active).catch_up();
        if !sql.is_empty() {
            self.ask(span, active, &sql).await?;
        }
        self.resume(active);
        Ok(())
    }

    fn resume(&mut self, active: &mut Checkout) {
        self.binding(active).resume();
        self.follow_types(&active.node_pools);
        self.is(active.activity(), now());
    }

    /// Learns the transaction's settings, if they may have changed. Returns false if it should first try to do with one cell.
    async fn read_home(&mut self, span: &mut Span, active: &mut Checkout) -> Result<bool, Failure> {
        let (here, home) = (active.node_pools.cell, self.relay.home().ok_or(Failure::Lost)?);
        span.activate(active, home);
        let mut may_join = true;
        if let Some(sql) = self.binding(active).question() {
            let rows = self.ask(span, active, &sql).await?;
            span.note_begin((home, active.server.pid()), &rows);
            may_join = self.relay.hear_home(&rows);
        }
        span.activate(active, here);
        Ok(may_join)
    }

    async fn ask(&mut self, span: &mut Span, branch: &mut Checkout, sql: &str) -> Result<Vec<Row>, Failure> {
        let asker = Asker::new(&self.client, &span.watch);
        let answer = asker.ask_or_cancel(branch, &[sql]).await;
        asker.finish(&mut self.relay);
        answer
    }

    async fn undo(&mut self, span: &mut Span) -> Result<(), Failure> {
        for branch in &mut span.parked {
            let sql = self.relay.owed(branch.node_pools.cell);
            if !sql.is_empty() {
                let asker = Asker::new(&self.client, &span.watch);
                asker.ask(branch, &[&sql]).await?;
            }
        }
        Ok(())
    }

    async fn roll_back(&mut self, span: &mut Span, active: &mut Checkout, end: End) -> Result<(), Failure> {
        self.roll_back_branches(span, active).await;
        self.end_span(span, active, end, None);
        Ok(())
    }

    /// The transaction will be repeated. Commits wait meanwhile, so it leaves its connections fit for that.
    async fn give_way(&mut self, span: &mut Span, active: &mut Checkout) {
        self.roll_back_branches(span, active).await;
        self.free_branches(span, active);
        span.is_home_free = self.binding(active).frees_home() && !active.is_closed;
        self.endpoint.metrics.rerouted.add((!span.is_home_free).into());
        self.binding(active).gives_way();
    }

    /// A connection that is lost has rolled back too.
    async fn roll_back_branches(&mut self, span: &mut Span, active: &mut Checkout) {
        let asker = Asker::new(&self.client, &span.watch);
        let mut asked = Vec::new();
        for branch in std::iter::once(&mut *active).chain(&mut span.parked) {
            asked.push(asker.end(branch, "ROLLBACK"));
        }
        join_all(asked).await;
        asker.finish(&mut self.relay);
    }

    /// The home stays, and the other connections go back.
    fn free_branches(&mut self, span: &mut Span, active: &mut Checkout) {
        span.activate(active, self.relay.home().unwrap_or(active.node_pools.cell));
        for mut branch in span.parked.drain(..) {
            if self.binding(&mut branch).frees_branch() && !branch.is_closed {
                branch.permit.give_back(branch.server, now());
            }
        }
    }

    fn end_span(&mut self, span: &mut Span, active: &mut Checkout, end: End, warning: Option<Problem>) {
        self.free_branches(span, active);
        self.resume(active);
        warning.inspect(|it| self.relay.warn(it));
        self.binding(active).span_ended(end);
    }
}
