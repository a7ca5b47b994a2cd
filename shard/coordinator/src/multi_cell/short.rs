//! A *short query* reads several cells outside of a transaction block, in one round trip to each (decision 33).
//!
//! Its rows are held back until the proof has come with them. Whatever is unusual sends it the usual way, which begins a
//! transaction in each cell. So that way has all waits for moves, and all errors of the statement itself.

pub(crate) mod history;
pub(crate) mod looks;
mod rounds;

use std::collections::BTreeSet;
use std::sync::Arc;

use synapse_shard_classify::Effect;
use synapse_shard_planner::{Ending, Gathered, Limit, Parameterised, Reading, may_name_time};
use synapse_shard_relay::wire::{FromClient, FromServer, PORTAL, Request, Response, text};
use synapse_shard_relay::{Bound, Pooling, Problem, Relay};
use synapse_shard_sql::Crossing;

use crate::branches::Branches;
use crate::branches::ask::Failure;
use crate::multi_cell::run::{Run, final_query, messages};
use crate::multi_cell::short::history::History;
use crate::multi_cell::short::looks::Look;
use crate::multi_cell::short::rounds::Answers;
use crate::multi_cell::snapshots::Assignment;
use crate::multi_cell::{Answered, Query, plans, snapshots, stages};
use crate::port::{Cells, Connection, Counted, Host, Node};

/// Each server connection may keep a text of this size prepared.
const TEXT_BYTES_MAX: usize = 16 << 10;
/// The rows of all cells wait in this much memory.
const ROWS_BYTES_MAX: usize = 1 << 20;
/// What a history takes besides its plan.
const HISTORY_BYTES: usize = 256;

/// Whether the client wants the columns with its rows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wants {
    Rows,
    ColumnsAndRows,
}

/// Returns false if the query has to go the usual way. Nothing of it is left then.
pub(super) async fn answer(branches: &mut Branches<'_, impl Cells>, query: &Query) -> Result<bool, Failure> {
    let Some((wants, shared)) = wants(branches.relay(), query).zip(shared_form(query)) else {
        return Ok(false);
    };
    if !is_alone(branches) {
        return Ok(false);
    }
    branches.deadline = branches.host.limits().query.map(|limit| branches.host.now() + limit);
    let outcome = attempt(branches, shared, wants).await;
    if !matches!(outcome, Ok(_) | Err(Failure::Refused(_))) {
        return outcome.map(|_| false);
    }
    if outcome.is_err() {
        // The server has skipped what came behind the error.
        for branch in branches.connections.all_mut() {
            branch.backend().outdate_statements();
        }
    }
    branches.leave_others();
    match outcome {
        Ok(Some(answered @ Answered::Final(_))) => branches.state().progress.multi_cell = Some(answered),
        Ok(Some(Answered::Bound | Answered::Rows(_))) => branches.turn().binding.exchange_answered(),
        Err(Failure::Refused(problem)) if has_waited(&problem) => branches.turn().refuse(problem),
        Ok(None) | Err(_) => return Ok(false),
    }
    branches.attempts.snapshot_retries = None;
    Ok(true)
}

/// Whether an error has ended a wait, which the usual way would only begin again.
fn has_waited(problem: &Problem) -> bool {
    problem.code.starts_with("57") || ["53300", "55P03", "40P01"].contains(&&*problem.code)
}

/// `None` unless the rest of the exchange only asks for all rows of this query.
fn wants(relay: &Relay, query: &Query) -> Option<Wants> {
    let Some(portal) = query.portal.as_deref() else {
        return Some(Wants::ColumnsAndRows);
    };
    let mut rest = Request::all(relay.messages().1).skip(1).peekable();
    let describes = |message: &Request<'_>| {
        message.tag == FromClient::Describe && message.body == [&[PORTAL], portal, b"\0"].concat()
    };
    let wants = rest.next_if(describes).map_or(Wants::Rows, |_| Wants::ColumnsAndRows);
    rest.next_if(|message| message.tag == FromClient::Execute && text(message.body) == (portal, &[0; 4][..]))?;
    rest.next_if(|message| message.tag == FromClient::Sync).map(|_| wants)
}

/// The query as it is planned, and whether servers may keep it prepared. `None` unless it only reads.
///
/// A simple query gets parameters in place of its values. It is then planned for these values each time, as on one server.
fn shared_form(query: &Query) -> Option<(Query, bool)> {
    let (verdict, route) = (&query.verdict, query.verdict.route.as_ref()?);
    let leaves_nothing = verdict.session_effects.is_empty() && verdict.controls.is_empty() && !verdict.takes_lock;
    let is_query = route.crossing == Some(Crossing::Statement) && !route.is_explain && !route.locks_rows;
    let sql = str::from_utf8(&query.bound.sql).ok()?;
    if verdict.effect != Effect::Read
        || !leaves_nothing
        || !is_query
        || sql.len() > TEXT_BYTES_MAX
        || may_name_time(sql)
    {
        return None;
    } else if query.portal.is_some() || verdict.has_parameters {
        return Some((query.clone(), true));
    }
    let Parameterised { sql, types, values } = Parameterised::of(sql);
    let mut bound = Bound::of(&sql, &values);
    bound.types = types;
    Some((Query { bound, ..query.clone() }, values.is_empty()))
}

/// Whether the query is all of its transaction, in a session that any connection can serve.
fn is_alone(branches: &mut Branches<'_, impl Cells>) -> bool {
    let is_first = branches.state().first_branch().is_none() && branches.connections.active.node().proves_order();
    let binding = branches.turn().binding;
    let is_pooled = binding.relay.pooling != Pooling::Session && !binding.is_bound();
    is_first && is_pooled && binding.relay.exchange.is_outside_transaction()
}

/// The active connection's last look, or else its first.
async fn last_look(branches: &mut Branches<'_, impl Cells>) -> Result<Option<Arc<Look>>, Failure> {
    if branches.connections.active.last_look().look.is_none() {
        let (cells, room) = (branches.connections.cells(), branches.relay().room(ROWS_BYTES_MAX));
        rounds::round(branches, &cells, &Default::default(), &room).await?;
    }
    Ok(branches.connections.active.last_look().look.clone())
}

async fn attempt(
    branches: &mut Branches<'_, impl Cells>,
    (query, is_kept): (Query, bool),
    wants: Wants,
) -> Result<Option<Answered>, Failure> {
    let (host, Some(look)) = (branches.host, last_look(branches).await?) else {
        return Ok(None);
    };
    let mut key = plans::key(branches, &query.bound, host.catalog().0, Reading::InCells);
    let (key, histories) = (key.update(look.schema.as_bytes()).finalize(), &host.plans().histories);
    let bytes = HISTORY_BYTES + 2 * plans::TEXTS_IN_PLAN * query.bound.sql.len();
    let new = || histories.put(key, Arc::new(History::new()), bytes);
    let history = histories.get(key).unwrap_or_else(new);
    if !history.is_short() {
        branches.ledger.timed = Some((history, host.now()));
        return Ok(None);
    }
    let kept = is_kept.then_some(key);
    let answered = run(branches, (query, kept), wants, (&history, &look.schema)).await;
    if matches!(&answered, Err(Failure::Refused(problem)) if !has_waited(problem)) {
        history.has_failed();
    }
    answered
}

async fn run(
    branches: &mut Branches<'_, impl Cells>,
    (mut query, kept): (Query, Option<blake3::Hash>),
    wants: Wants,
    (history, schema): (&History, &str),
) -> Result<Option<Answered>, Failure> {
    let (host, Some(ready)) = (branches.host, history.ready(branches, &query).await?) else {
        history.has_failed();
        return Ok(None);
    };
    let run = &mut Run {
        columns: plans::hear_description(branches.relay(), &mut query, &ready.description)?,
        query,
        plan: Arc::clone(&ready.plan),
        description: Vec::new(),
        gathered: Gathered::default(),
        room: branches.relay().room(ROWS_BYTES_MAX.min(host.limits().gather_bytes)),
        kept,
    };
    let believed = snapshots::believe_map(branches);
    let cells = BTreeSet::from_iter(believed.keys().copied());
    let assignment = snapshots::assign(branches, run, believed);
    branches.lend(&cells).await?;
    snapshots::require_one_locale(branches, &assignment)?;
    let began = host.now();
    let Some(answers) = rounds::agreed(branches, run, &assignment, schema).await? else {
        history.has_failed();
        return Ok(None);
    };
    history.has_run_alone(host.now() - began);
    let answered = match run.plan.ending {
        Ending::Rows(limit) => show_rows(branches, run, &assignment, &answers, (limit, wants))?,
        Ending::Statement | Ending::Copy(_) | Ending::Write => {
            for &cell in assignment.answers.keys() {
                stages::add_rows(run, assignment.fragments_in(cell, &run.plan), &answers[&cell].exchange)?;
            }
            Some(final_query(branches, run, assignment.of_final).await?)
        }
    };
    match run.plan.strategy().filter(|_| answered.is_some()) {
        Some(strategy) => {
            host.count(Counted::MultiCellQuery(strategy));
            host.count(Counted::ShortQuery);
        }
        None => history.has_failed(),
    }
    Ok(answered)
}

/// Gives the client all that its exchange asks for. `None` if a cell has more rows than it has sent.
fn show_rows(
    branches: &mut Branches<'_, impl Cells>,
    run: &Run,
    assignment: &Assignment,
    answers: &Answers,
    (limit, wants): (Limit, Wants),
) -> Result<Option<Answered>, Failure> {
    let limit = match limit {
        Limit::None => Some(u64::MAX),
        Limit::Rows(count) => Some(count),
        Limit::Parameter(at) => run.query.bound.count(at),
    };
    let mut all = answers
        .values()
        .flat_map(|answer| Response::all(&answer.exchange.messages));
    let Some(limit) = limit.filter(|_| all.all(|message| message.tag != FromServer::PortalSuspended)) else {
        return Ok(None);
    };
    if run.query.portal.is_some() {
        branches.relay().show(FromServer::BindComplete, &[]);
    }
    let (mut columns, mut count) = (run.columns.clone().filter(|_| wants == Wants::ColumnsAndRows), 0);
    for cell in &assignment.of_stream {
        let exchange = &answers[cell].exchange;
        let description = messages(exchange, FromServer::RowDescription).last();
        let description = description.ok_or(Failure::Lost)?;
        branches.cells.follow_types(branches.connections.get(*cell)?);
        let relay = branches.relay();
        relay.hear_columns(description);
        if let Some(columns) = columns.take() {
            relay.show(FromServer::RowDescription, &with_formats(columns, description));
        }
        // The first row is the look.
        for (row, _) in messages(exchange, FromServer::DataRow).skip(1).zip(count..limit) {
            relay.show(FromServer::DataRow, &relay.translated(row));
            count += 1;
        }
    }
    let tag = format!("SELECT {count}\0");
    branches.relay().show(FromServer::CommandComplete, tag.as_bytes());
    Ok(Some(Answered::Rows(None)))
}

/// The columns of a statement, which name the tables of the first cell, in the formats of a portal.
fn with_formats(mut columns: Vec<u8>, portal: Response<'_>) -> Vec<u8> {
    let mut end = 2;
    for (name, _, form) in portal.columns() {
        // A terminator and 18 bytes follow the name. The format is the last of them.
        end += name.len() + 19;
        if let (Some(format), Some(wanted)) = (columns.get_mut(end - 1), form.last()) {
            *format = *wanted;
        }
    }
    columns
}
