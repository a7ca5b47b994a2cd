//! Runs a statement that needs several cells (decision 33). `shard/gather` cuts it.
//!
//! ```text
//! plans: describe, ask for meanings, cut -> snapshots: bind in each cell until they agree -> stages: gather -> the rest, or spread
//! ```

mod discords;
mod explain;
mod locks;
mod plans;
mod snapshots;
mod spread;
mod stages;
mod write;

use std::sync::Arc;

use futures_util::future::join_all;
use synapse_engine_identity::CellName;
use synapse_shard_gather::{Ending, Gathered, Plan, Printed, Reading, Strays};
use synapse_shard_relay::wire::{FromServer, Response, values};
use synapse_shard_relay::{
    Across, Aside, Binding, Bound, Isolation, Keep, LOCK_BROADCASTS, Outcome, PLAN_FOR_ROWS, Problem, Rest, Results,
    Room, locks_when_parsed,
};
use tokio::time::Instant;

use super::Span;
use super::ask::{Asker, Failure, Until};
use crate::lock;
use crate::node_pools::Access;
use crate::session::{Checkout, Session};
pub(crate) use discords::Discords;
pub(crate) use plans::Plans;
pub(super) use spread::Spread;

/// The name of a portal.
const ON_ROWS: &[u8] = b"synapse_on_rows";

/// All connections of a transaction, while the relay uses none.
pub(super) struct Branches<'a> {
    pub(super) session: &'a mut Session,
    span: &'a mut Span,
    active: &'a mut Checkout,
}

/// One run of a statement.
struct Run {
    across: Across,
    plan: Arc<Plan>,
    /// The body of its `RowDescription`, for the client.
    columns: Option<Vec<u8>>,
    gathered: Gathered,
    room: Arc<Room>,
}

impl Run {
    /// A text of the plan, with the client's parameters and the rows that it reads.
    fn bound(&self, printed: &Printed, results: Results) -> Bound {
        let further = Vec::from_iter(printed.parameters.iter().map(|it| self.gathered.get(*it)));
        self.across.bound.with(&printed.sql, &further, results)
    }

    fn parameters(&self) -> usize {
        self.across.bound.types.len()
    }
}

fn refused(what: &str, hint: &str) -> Failure {
    Failure::Refused(Problem::new("0A000", what).hint(hint))
}

/// Those of one kind, among the messages of an answer.
fn messages(answer: &Aside, tag: FromServer) -> impl Iterator<Item = Response<'_>> {
    Response::all(&answer.messages).filter(move |it| it.tag == tag)
}

/// The first value of each row.
fn firsts(answer: &Aside) -> impl Iterator<Item = &[u8]> {
    messages(answer, FromServer::DataRow).map(|it| values(it.body).next().flatten().unwrap_or_default())
}

impl<'a> Branches<'a> {
    pub(super) fn new(session: &'a mut Session, span: &'a mut Span, active: &'a mut Checkout) -> Self {
        Branches { session, span, active }
    }

    pub(super) async fn across(mut self) -> Result<(), Failure> {
        self.session.binding(self.active).park();
        let outcome = self.statement().await;
        self.end(outcome.map(Some))
    }

    pub(super) async fn prepare_reads(mut self) -> Result<(), Failure> {
        let was_alone = self.session.relay.home().is_none();
        self.session.binding(self.active).park();
        let outcome = async {
            self.hear_home().await?;
            match (self.session.relay.isolation(), self.session.relay.obstacle()) {
                // A dump of unsharded tables does not wait for other cells.
                _ if self.session.relay.guesses_reads() && !self.all_cells_serve() => Ok(()),
                (Isolation::RepeatableRead, None) => self.join_together(self.home()).await,
                _ => Ok(()),
            }
        };
        let outcome = outcome.await;
        let is_in_vain = was_alone && outcome.is_ok() && self.span.parked.is_empty();
        self.end(outcome.map(|()| None))?;
        if is_in_vain {
            self.session.binding(self.active).stays_alone();
        }
        Ok(())
    }

    fn all_cells_serve(&mut self) -> bool {
        let believed = self.believe_map();
        let mut cells = lock(&self.session.endpoint.cells);
        believed.into_keys().all(|cell| cells.serves(cell, Access::Write))
    }

    /// Ends what the client has sent before, and learns the transaction's settings.
    async fn hear_home(&mut self) -> Result<(), Failure> {
        if self.active.server.backend.awaits_sync() {
            self.session.ask(self.span, self.active, "").await?;
        }
        self.read_home().await
    }

    async fn read_home(&mut self) -> Result<(), Failure> {
        self.session.read_home(self.span, self.active).await?;
        let of_endpoint = self.session.timer.as_ref().and_then(|it| it.of_queries());
        let limit = of_endpoint
            .into_iter()
            .chain(self.session.relay.statement_timeout())
            .min();
        self.span.watch.deadline = limit.map(|it| Instant::now() + it);
        Ok(())
    }

    /// The relay goes on in the home.
    fn end(&mut self, outcome: Result<Option<Outcome>, Failure>) -> Result<(), Failure> {
        self.span.watch.deadline = None;
        if !matches!(outcome, Ok(_) | Err(Failure::Refused(_))) {
            return outcome.map(drop);
        }
        self.session.discords = None;
        self.span
            .activate(self.active, self.session.relay.home().ok_or(Failure::Lost)?);
        self.session.resume(self.active);
        match outcome {
            Err(Failure::Refused(problem)) => self.session.binding(self.active).across_failed(problem),
            outcome => outcome?.into_iter().for_each(|it| self.session.relay.across_ended(it)),
        }
        Ok(())
    }

    async fn statement(&mut self) -> Result<Outcome, Failure> {
        let across = self.session.relay.across().cloned().ok_or(Failure::Lost)?;
        if self.active.server.backend.awaits_sync() && self.session.relay.home() != Some(self.active.node_pools.cell) {
            self.session.ask(self.span, self.active, "").await?;
        }
        self.read_home().await?;
        self.session
            .relay
            .obstacle()
            .map_or(Ok(()), |it| Err(Failure::Refused(it)))?;
        if locks_when_parsed(&across.verdict) && self.active.access == Access::Write {
            self.join([CellName::MAIN]).await?;
            self.binding(CellName::MAIN)?
                .run_aside(&Bound::of(LOCK_BROADCASTS, &[]));
            self.answer(CellName::MAIN, Keep::Nothing).await?;
        }
        let reading = match self.session.relay.isolation() {
            Isolation::ReadCommitted => Reading::InCells,
            Isolation::RepeatableRead | Isolation::Serializable => Reading::Isolated,
        };
        let mut run = self.plan(across, reading).await?;
        let plan = Arc::clone(&run.plan);
        if plan.ending != Ending::Statement && run.across.needs_home() {
            let what = "the statement runs in several cells, and it or its code changes the session";
            return Err(refused(what, "Do that in a statement without tables."));
        }
        plan.way()
            .inspect(|way| self.session.endpoint.metrics.ways[*way as usize].add(1));
        let places = self.snapshots(&run).await?;
        if plan.explain.as_ref().is_none_or(|it| it.analyzes) {
            self.stages(&mut run, &places).await?;
        }
        let spread = match plan.ending {
            _ if plan.explain.is_some() => self.explain(&run, &places).await?,
            Ending::Statement => return self.rest(&run, places.of_rest).await,
            Ending::Rows(_) | Ending::Copy(_) | Ending::Write => self.spread(&run, &places).await?,
        };
        let Some(portal) = run.across.portal else {
            run.columns
                .inspect(|it| self.session.relay.show(FromServer::RowDescription, it));
            return self.rows(&mut { spread }, None).await;
        };
        self.span.spreads.insert(portal, spread);
        Ok(Outcome::Spread)
    }

    async fn rest(&mut self, run: &Run, cell: CellName) -> Result<Outcome, Failure> {
        let printed = run.plan.rest(run.parameters(), Strays::None);
        if !printed.settings.is_empty() {
            self.feed(cell, run, &printed.settings)?;
            self.answer(cell, Keep::Nothing).await?;
        }
        let is_read = !run.plan.is_write && !run.plan.parts.is_empty() && !run.plan.is_prepared;
        Ok(Outcome::Rest(Arc::new(Rest {
            bound: run.bound(&printed, Results::Clients),
            room: Arc::clone(&run.room),
            read: is_read.then(|| (Arc::clone(&run.across.verdict), run.plan.route.main.clone())),
            has_many_rows: run.gathered.are_many() && !run.plan.is_write,
        })))
    }

    /// Runs a query that reads only rows of parts.
    fn run_on_rows(&mut self, cell: CellName, run: &Run, statement: &Bound) -> Result<(), Failure> {
        let [before, after] = PLAN_FOR_ROWS.map(|it| run.gathered.are_many().then(|| Bound::of(it, &[])));
        let mut binding = self.binding(cell)?;
        before.inspect(|it| binding.run_aside(it));
        binding.bind_aside(ON_ROWS, statement);
        after.inspect(|it| binding.run_aside(it));
        binding.execute_aside(ON_ROWS, None);
        Ok(())
    }

    fn home(&self) -> CellName {
        self.session.relay.home().unwrap_or(self.active.node_pools.cell)
    }

    /// Afterwards the transaction has a branch in each of these cells.
    pub(super) async fn join(&mut self, cells: impl IntoIterator<Item = CellName>) -> Result<(), Failure> {
        let cells = cells.into_iter().collect();
        let joined = self.session.join(self.span, self.active, &cells).await;
        joined.map_err(|(_, why)| why)
    }

    /// A branch that has the transaction's savepoints and settings before what is sent next.
    fn binding(&mut self, cell: CellName) -> Result<Binding<'_>, Failure> {
        let branch = self.span.branch(self.active, cell).ok_or(Failure::Lost)?;
        self.session.follow_types(&branch.node_pools);
        let mut binding = self.session.binding(branch);
        let owed = binding.catch_up();
        if !owed.is_empty() {
            binding.backend.ask(&owed);
        }
        Ok(binding)
    }

    async fn answer(&mut self, cell: CellName, keep: Keep) -> Result<Aside, Failure> {
        self.answers([(cell, Aside::keeping(keep))])
            .await?
            .pop()
            .ok_or(Failure::Lost)
    }

    /// Ends what has been put for these cells, and waits for all. The answers come in the same order.
    async fn answers(&mut self, cells: impl IntoIterator<Item = (CellName, Aside)>) -> Result<Vec<Aside>, Failure> {
        let client = Arc::clone(&self.session.client);
        let asker = Asker::new(&client, &self.span.watch);
        let mut asked = Vec::new();
        let mut branches = Vec::from_iter(std::iter::once(&mut *self.active).chain(&mut self.span.parked));
        for (cell, aside) in cells {
            let branch = branches
                .extract_if(.., |it| it.node_pools.cell == cell)
                .next()
                .ok_or(Failure::Lost)?;
            branch.server.backend.ask("");
            asked.push(asker.answer_or_stop_others(branch, aside, Until::Answered));
        }
        let answers = join_all(asked).await;
        asker.finish(&mut self.session.relay);
        // A lost connection counts first: a rollback to a savepoint would go on without its branch.
        match answers.iter().any(|it| matches!(it, Err(Failure::Lost))) {
            true => Err(Failure::Lost),
            false => answers.into_iter().collect(),
        }
    }
}
