//! The tasks of a multi-cell query, from its plan to its rows.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use synapse_engine_identity::CellName;
use synapse_shard_classify::{SessionEffect, Verdict};
use synapse_shard_planner::{Ending, Gathered, Plan, Printed, Reading, Strays};
use synapse_shard_relay::wire::{FromServer, Request, Response, values};
use synapse_shard_relay::{Bound, InternalExchange, Keep, Problem, Relay, Results, Room, effects, sequences};
use synapse_shard_sql::{Crossing, Redirects};

use crate::answers::{WRONG_CELL, row_of_another_cell};
use crate::branches::Branches;
use crate::branches::ask::Failure;
use crate::broadcast::LOCK_BROADCASTS;
use crate::dispatcher::Turn;
use crate::distributed::sync::Begin;
use crate::distributed::{changes_session, sync};
use crate::multi_cell::{Answered, FinalQuery, Query, Reads, explain, plans, short, snapshots, stages, stream};
use crate::port::{Access, Cells, Connection, Counted, Host};
use crate::routing::Isolation;
use crate::{broadcast, defaults};

/// One run of a statement.
pub(super) struct Run {
    pub(super) query: Query,
    pub(super) plan: Arc<Plan>,
    /// The body of its `RowDescription`, for the client.
    pub(super) columns: Option<Vec<u8>>,
    /// The server's messages that describe its parameters and its rows.
    pub(super) description: Vec<u8>,
    pub(super) gathered: Gathered,
    pub(super) room: Arc<Room>,
    /// If servers keep its texts prepared: a digest of all that these depend on.
    pub(super) kept: Option<blake3::Hash>,
}

impl Run {
    /// A text of the plan, with the client's parameters and the rows that it reads.
    pub(super) fn bound(&self, printed: &Printed, results: Results) -> Bound {
        let further = Vec::from_iter(printed.parameters.iter().map(|column| self.gathered.get(*column)));
        // A plan for any rows would not suit many.
        let key = self.kept.filter(|_| !self.gathered.are_many());
        let tables = self.query.verdict.route.as_ref().map(|route| &route.defaults.timed);
        let timed = (tables.filter(|tables| !tables.is_empty()))
            .map(|tables| Redirects::DEFAULTS.apply(printed.sql.as_bytes(), tables).sql);
        let sql = timed
            .as_deref()
            .map_or(Cow::from(&printed.sql), String::from_utf8_lossy);
        let digest = key.map(|key| blake3::keyed_hash(key.as_bytes(), sql.as_bytes()));
        let id = digest.and_then(|digest| digest.as_bytes().first_chunk().copied().map(u128::from_le_bytes));
        self.query.bound.with(&sql, &further, results).kept_as(id)
    }

    pub(super) fn parameters(&self) -> usize {
        self.query.bound.types.len()
    }
}

/// What a piece of a statement does in its cell.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Touch {
    Reads,
    /// The statement writes or locks rows.
    Changes,
}

impl Touch {
    pub(super) fn changes_if(changes: bool) -> Self {
        if changes { Touch::Changes } else { Touch::Reads }
    }
}

/// A parked branch is about to run a piece of a statement.
pub(super) fn note_piece(turn: &mut Turn<'_>, verdict: &Verdict, touch: Touch) {
    let is_left = |effect: &&SessionEffect| touch == Touch::Changes || **effect != SessionEffect::Draws;
    let left = Vec::from_iter(verdict.session_effects.iter().filter(is_left).cloned());
    turn.noting_draws(|turn| effects::leaves(&mut turn.binding, &left));
    if touch == Touch::Changes {
        let cell = turn.cell();
        turn.distributed().writes_in(cell);
    }
    // One server would have drawn for another row last.
    if left.contains(&SessionEffect::Draws) {
        sequences::disown(&mut turn.binding);
    }
}

pub(super) fn refused(what: &str, hint: &str) -> Failure {
    Failure::Refused(Problem::new("0A000", what).hint(hint))
}

/// The messages of one kind in an answer.
pub(super) fn messages(answer: &InternalExchange, tag: FromServer) -> impl Iterator<Item = Response<'_>> {
    Response::all(&answer.messages).filter(move |message| message.tag == tag)
}

/// The first value of each row.
pub(super) fn firsts(answer: &InternalExchange) -> impl Iterator<Item = &[u8]> {
    messages(answer, FromServer::DataRow).map(|row| values(row.body).next().flatten().unwrap_or_default())
}

/// The answers of these cells to what has been put for them, with small rows of ours.
pub(super) async fn rows_of_each(
    branches: &mut Branches<'_, impl Cells>,
    cells: &BTreeSet<CellName>,
) -> Result<Vec<InternalExchange>, Failure> {
    let (cells, room) = (Vec::from_iter(cells.iter().copied()), branches.relay().room(usize::MAX));
    branches.rows_of(&cells, &room).await
}

/// [`Task::MultiCellQuery`](crate::coordinator::Task::MultiCellQuery).
pub(crate) async fn query(branches: &mut Branches<'_, impl Cells>, query: Query) -> Result<(), Failure> {
    if short::answer(branches, &query).await? {
        return Ok(());
    }
    branches.park();
    let answered = Box::pin(answer(branches, query)).await;
    end(branches, answered.map(Some))
}

/// [`Task::Fetch`](crate::coordinator::Task::Fetch).
pub(crate) async fn fetch(
    branches: &mut Branches<'_, impl Cells>,
    portal: Box<[u8]>,
    limit: Option<u64>,
) -> Result<(), Failure> {
    let Some(mut stream) = branches.ledger.streams.remove(&portal) else {
        branches.state().progress.multi_cell = Some(Answered::Rows(Some("SELECT 0".to_owned())));
        return Ok(());
    };
    branches.park();
    let answered = async {
        branches.end_clients_exchange().await?;
        start_clock(branches, Begin::Plain).await?;
        stream::rows(branches, &mut stream, limit).await
    };
    let answered = answered.await;
    if matches!(answered, Ok(Answered::Rows(None))) {
        branches.ledger.streams.insert(portal, stream);
    }
    end(branches, answered.map(Some))
}

/// [`Task::Snapshots`](crate::coordinator::Task::Snapshots).
pub(crate) async fn take_snapshots(branches: &mut Branches<'_, impl Cells>) -> Result<(), Failure> {
    let was_alone = branches.state().first_branch().is_none();
    branches.park();
    let taken = async {
        branches.end_clients_exchange().await?;
        start_clock(branches, Begin::Plain).await?;
        let (isolation, first, host) = (branches.state().isolation(), branches.first(), branches.host);
        // A dump of unsharded tables does not wait for other cells.
        let is_guess = branches.distributed().reads == Reads::Guessed;
        if is_guess
            && !snapshots::believe_map(branches)
                .into_keys()
                .all(|cell| host.serves(cell))
        {
            return Ok(());
        }
        match (isolation, branches.distributed().obstacle(isolation)) {
            (Isolation::RepeatableRead, None) => snapshots::join_together(branches, first).await,
            _ => Ok(()),
        }
    };
    let taken = taken.await;
    let is_in_vain = was_alone && taken.is_ok() && branches.connections.parked.is_empty();
    end(branches, taken.map(|()| None))?;
    if is_in_vain {
        sync::stay_alone(&mut branches.turn());
    }
    Ok(())
}

/// Learns the transaction's settings, and with them how long the statement may take.
async fn start_clock(branches: &mut Branches<'_, impl Cells>, begin: Begin) -> Result<(), Failure> {
    branches.read_first(begin).await?;
    let limits = [branches.host.limits().query, branches.distributed().statement_timeout];
    branches.deadline = limits
        .into_iter()
        .flatten()
        .min()
        .map(|limit| branches.host.now() + limit);
    Ok(())
}

/// The relay goes on in the first branch.
fn end(branches: &mut Branches<'_, impl Cells>, outcome: Result<Option<Answered>, Failure>) -> Result<(), Failure> {
    if !matches!(outcome, Ok(_) | Err(Failure::Refused(_))) {
        return outcome.map(drop);
    }
    branches.attempts.snapshot_retries = None;
    let first = branches.state().first_branch().ok_or(Failure::Lost)?;
    branches.connections.activate(first);
    branches.resume();
    let mut turn = branches.turn();
    match outcome {
        Err(Failure::Refused(problem)) => {
            turn.state.progress.multi_cell = None;
            turn.refuse(if problem.code.as_bytes() == WRONG_CELL {
                row_of_another_cell(&problem)
            } else {
                problem
            });
        }
        outcome => turn.state.progress.multi_cell = outcome?.or(turn.state.progress.multi_cell.take()),
    }
    Ok(())
}

/// How a block would have to begin for this statement, as the first of its transaction.
fn begin_for(query: &Query, relay: &Relay) -> Begin {
    let is_copy = query
        .verdict
        .route
        .iter()
        .any(|route| route.crossing == Some(Crossing::Copy));
    let is_lone = relay.exchange.last.is_none() && Request::all(relay.messages().0).count() <= 1;
    if is_copy && is_lone {
        Begin::RepeatableRead
    } else {
        Begin::Plain
    }
}

async fn answer(branches: &mut Branches<'_, impl Cells>, query: Query) -> Result<Answered, Failure> {
    if branches.first() != branches.connections.active_cell() {
        branches.end_clients_exchange().await?;
    }
    let begin = begin_for(&query, branches.relay());
    start_clock(branches, begin).await?;
    let isolation = branches.state().isolation();
    if let Some((why, hint)) = branches.distributed().obstacle(isolation) {
        let what = "the statement needs several cells, and its transaction cannot go on there";
        return Err(Failure::Refused(Problem::new("0A000", what).detail(why).hint(hint)));
    }
    if broadcast::locks_when_parsed(&query.verdict) && branches.connections.active.access() == Access::Write {
        branches.join([CellName::MAIN]).await?;
        branches.put(CellName::MAIN, &Bound::of(LOCK_BROADCASTS, &[]))?;
        branches.answer(CellName::MAIN, Keep::Nothing).await?;
    }
    let reading = match isolation {
        Isolation::ReadCommitted => Reading::InCells,
        Isolation::RepeatableRead | Isolation::Serializable => Reading::Isolated,
    };
    let mut run = plans::plan(branches, query, reading).await?;
    let plan = Arc::clone(&run.plan);
    if plan.ending != Ending::Statement && changes_session(&run.query.verdict) {
        let what = "the statement runs in several cells, and it or its code changes the session";
        return Err(refused(what, "Do that in a statement without tables."));
    }
    defaults::require_known(&branches.turn(), &plan.defaults).map_err(Failure::Refused)?;
    if let Some(strategy) = plan.strategy() {
        branches.host.count(Counted::MultiCellQuery(strategy));
    }
    let assignment = match plan.explain.as_ref().is_none_or(|explain| explain.analyzes) {
        true => stages::gather(branches, &mut run).await?,
        false => snapshots::take(branches, &run).await?,
    };
    let mut stream = match plan.ending {
        _ if plan.explain.is_some() => explain::explain(branches, &run, &assignment).await?,
        Ending::Statement => return final_query(branches, &run, assignment.of_final).await,
        Ending::Rows(_) | Ending::Copy(_) | Ending::Write => stream::open(branches, &run, &assignment).await?,
    };
    let Some(portal) = run.query.portal else {
        if let Some(columns) = run.columns {
            branches.relay().show(FromServer::RowDescription, &columns);
        }
        return stream::rows(branches, &mut stream, None).await;
    };
    branches.ledger.streams.insert(portal, stream);
    Ok(Answered::Bound)
}

pub(super) async fn final_query(
    branches: &mut Branches<'_, impl Cells>,
    run: &Run,
    cell: CellName,
) -> Result<Answered, Failure> {
    let printed = run.plan.final_query(run.parameters(), Strays::None);
    if !printed.settings.is_empty() {
        stages::feed(branches, cell, run, &printed.settings)?;
        branches.answer(cell, Keep::Nothing).await?;
    }
    let is_read = !run.plan.is_write && !run.plan.fragments.is_empty() && !run.plan.is_prepared;
    Ok(Answered::Final(Arc::new(FinalQuery {
        bound: run.bound(&printed, Results::Clients),
        room: Arc::clone(&run.room),
        read: is_read.then(|| (Arc::clone(&run.query.verdict), run.plan.route.main.clone())),
        has_many_rows: run.gathered.are_many() && !run.plan.is_write,
    })))
}
