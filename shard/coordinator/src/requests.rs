//! A client's message, on its way to the relay.

use std::sync::Arc;

use synapse_engine_identity::CellName;
use synapse_shard_classify::{Cache, Effect, Statement, Verdict};
use synapse_shard_relay::script::{Mark, run as run_script};
use synapse_shard_relay::wire::{FromClient, PORTAL, Request, STATEMENT, numbers, text};
use synapse_shard_relay::{Arguments, Problem, Sent, Stalled, statements};
use synapse_shard_router::has_key_of_other_use;

use crate::checks::{Before, Check};
use crate::coordinator::Task;
use crate::decide::Routed;
use crate::dispatcher::Turn;
use crate::multi_cell::Answered;
use crate::split::{Splitting, copy};
use crate::{broadcast, checks, claims, commit, constraints, decide, distributed, multi_cell, one_cell, script, split};

/// Sends one message, in the cell where it belongs.
pub(crate) fn send(turn: &mut Turn<'_>, message: Request<'_>, following: &[u8], cache: &mut Cache) -> Sent {
    broadcast::follow_before(turn, message.tag)?;
    constraints::check_before(turn, message.tag)?;
    copy::mirror(turn, message)?;
    if !turn.binding.admit(message)? {
        return Ok(());
    } else if let Some(mark) = Mark::of(message) {
        return script::pass_mark(turn, mark);
    }
    let (first, rest) = text(message.body);
    if is_streamed(turn, message) {
        return multi_cell::fetch(turn, first, row_limit(rest));
    } else if is_split(turn, message) {
        let portal = (message.tag == FromClient::Execute).then_some(first);
        return split::step(turn, portal, row_limit(rest));
    }
    if let Some(first_branch) = turn
        .state
        .first_branch()
        .filter(|_| turn.state.progress.multi_cell.is_none())
    {
        find_branch(turn, message, first_branch, cache)?;
    }
    turn.redirect();
    broadcast::before_parse(turn, message, following, cache)?;
    match message.tag {
        FromClient::Query if first.len() + 1 == message.body.len() => query(turn, first, cache),
        FromClient::Bind => bind(turn, first, rest, following, cache),
        FromClient::Execute => execute(turn, message.body),
        FromClient::FunctionCall => {
            decide::function_call(turn, message.body)?;
            turn.binding.pass(message, following, cache)
        }
        _ => turn.binding.pass(message, following, cache),
    }
}

fn query(turn: &mut Turn<'_>, sql: &[u8], cache: &mut Cache) -> Sent {
    turn.binding.begin_query()?;
    if let Some(answered) = turn.state.progress.multi_cell.clone() {
        return multi_cell::end_query(turn, answered, cache);
    }
    let lexing = turn.binding.relay.lexing;
    let verdict = cache.verdict(sql, lexing);
    if let Some(script) = script::due(turn, &verdict, &Arguments::of_query(sql))? {
        return Err(run_script(turn.binding.relay, &script, None));
    }
    let body = verdict.route.as_ref().and_then(|route| route.body.clone());
    match body.filter(|body| body.end <= sql.len() && !turn.has_failed()) {
        Some(body) => {
            let body = turn.state.progress.framing.cut(sql, body);
            run_query(turn, &body, &cache.verdict(&body, lexing))
        }
        None => run_query(turn, sql, &verdict),
    }
}

fn run_query(turn: &mut Turn<'_>, sql: &[u8], verdict: &Arc<Verdict>) -> Sent {
    let arguments = Arguments::of_query(sql);
    let check = match decide::statement(turn, verdict, &arguments)? {
        Routed::Whole(check) => check,
        Routed::SplitInsert(_) => return split::query(turn, verdict, sql),
        Routed::MultiCellQuery => multi_cell::begin(turn, verdict, arguments, None, None).map(|()| None)?,
    };
    if check.is_some() && claims::begin(turn, verdict, None) && verdict.route.as_ref().is_some_and(|it| it.is_lone) {
        turn.state.progress.framing.hold_tag(FromClient::Query);
    }
    turn.binding.query(sql, verdict, |binding| {
        let turn = &mut Turn::of(turn.state, binding);
        distributed::note_statement(turn, verdict);
        checks::count(turn, check.as_ref());
        checks::guard(turn, check.as_ref()?, Before::query(verdict))
    })
}

fn bind(turn: &mut Turn<'_>, portal: &[u8], rest: &[u8], following: &[u8], cache: &mut Cache) -> Sent {
    turn.binding.begin_bind()?;
    turn.distributed().scripts.remove(portal);
    let answered = turn.state.progress.multi_cell.clone();
    if let Some(Answered::Final(query)) = &answered {
        multi_cell::end_bind(turn, portal, query, cache)?;
        note_portal(turn, portal);
        return Ok(());
    }
    let (name, values) = text(rest);
    let statement = turn.binding.ensure_for_bind(name, following, cache)?;
    let (check, splitting) = match answered {
        Some(_) => (None, None),
        None => route_bind(turn, portal, name, values, following)?,
    };
    turn.binding.bind(portal, statement, values, |binding| {
        checks::guard(&mut Turn::of(turn.state, binding), check.as_ref()?, Before::Statement)
    })?;
    turn.state.progress.framing.binds(check.as_ref());
    checks::count(turn, check.as_ref());
    if let Some(splitting) = splitting {
        turn.distributed().splits.insert(portal.into(), splitting);
    } else if turn.state.progress.multi_cell.take().is_some() {
        turn.distributed().streams.insert(portal.into());
    }
    note_portal(turn, portal);
    Ok(())
}

fn route_bind(
    turn: &mut Turn<'_>,
    portal: &[u8],
    name: &[u8],
    values: &[u8],
    following: &[u8],
) -> Result<(Option<Check>, Option<Box<Splitting>>), Stalled> {
    if turn
        .binding
        .relay
        .names
        .get(name)
        .is_some_and(|named| needs_types(&named.statement))
    {
        statements::know_parameters(&mut turn.binding, name)?;
    }
    let Some(named) = turn.binding.relay.names.get(name).cloned() else {
        // `PREPARE` has made it, or nothing has.
        return Ok((decide::prepared_by_sql(turn)?, None));
    };
    let (verdict, arguments) = (&named.statement.verdict, Arguments::of_bind(&named, values));
    if let Some(script) = script::due(turn, verdict, &arguments)? {
        turn.distributed().scripts.insert(portal.into(), script);
        return Ok((None, None));
    }
    Ok(match decide::statement(turn, verdict, &arguments)? {
        Routed::Whole(check) => (check, None),
        Routed::SplitInsert(check) => (Some(check), Some(Splitting::of_bind(&named, values))),
        Routed::MultiCellQuery if verdict.route.iter().any(|it| it.writes_in_with) && !is_executed(following) => {
            let what = "the statement needs several cells, and its WITH would write before the portal is executed";
            let problem = Problem::new("0A000", what).hint("Send Execute together with Bind.");
            turn.binding.refuse_statement(problem).map(|()| (None, None))?
        }
        Routed::MultiCellQuery => {
            let shape = named.trusted_shape(following);
            multi_cell::begin(turn, verdict, arguments, Some(portal), shape).map(|()| (None, None))?
        }
    })
}

/// False if the messages behind a `Bind` show that no `Execute` follows at once.
fn is_executed(following: &[u8]) -> bool {
    let mut tags = Request::all(following).map(|message| message.tag);
    tags.find(|tag| !matches!(tag, FromClient::Describe | FromClient::Flush))
        .is_none_or(|tag| tag == FromClient::Execute)
}

/// Whether only the server knows the type of a shard key.
fn needs_types(statement: &Statement) -> bool {
    let route = statement.verdict.route.as_ref().filter(|route| route.shares_keys);
    route.is_some_and(|route| has_key_of_other_use(route, numbers(text(&statement.definition).1)))
}

fn execute(turn: &mut Turn<'_>, body: &[u8]) -> Sent {
    let portal = text(body).0;
    if let Some(script) = turn.distributed().scripts.remove(portal) {
        return Err(run_script(turn.binding.relay, &script, Some(portal)));
    }
    let verdict = turn.binding.relay.transaction.portal(portal).cloned();
    if let Some(verdict) = &verdict {
        broadcast::watch_again(turn, verdict);
    }
    if verdict
        .as_ref()
        .is_some_and(|verdict| claims::begin(turn, verdict, None))
    {
        turn.state.progress.framing.hold_tag(FromClient::Execute);
    }
    turn.binding
        .execute(body, turn.state.progress.framing.tag_of_execute())?;
    turn.state.progress.framing.executes();
    if let Some(verdict) = verdict {
        distributed::note_statement(turn, &verdict);
    }
    Ok(())
}

/// How many rows an `Execute` asks for, by what follows its portal. `None` for all.
fn row_limit(rest: &[u8]) -> Option<u64> {
    let limit = u64::try_from(i32::from_be_bytes(*rest.first_chunk()?));
    limit.ok().filter(|rows| *rows > 0)
}

/// Whether this message asks for rows of several cells. In a failed transaction the server refuses it.
fn is_streamed(turn: &mut Turn<'_>, message: Request<'_>) -> bool {
    let has_failed = turn.has_failed();
    let Some(distributed) = turn
        .state
        .distributed()
        .filter(|distributed| !distributed.streams.is_empty())
    else {
        return false;
    };
    match (message.tag, text(message.body).0) {
        (FromClient::Execute, name) => return distributed.streams.contains(name) && !has_failed,
        (FromClient::Close, [PORTAL, name @ ..]) | (FromClient::Bind, name) => drop(distributed.streams.remove(name)),
        _ => {}
    }
    false
}

/// Whether this message runs an `INSERT` that is split.
fn is_split(turn: &mut Turn<'_>, message: Request<'_>) -> bool {
    if let Some(distributed) = turn
        .state
        .distributed()
        .filter(|distributed| !distributed.splits.is_empty())
    {
        match (message.tag, text(message.body).0) {
            (FromClient::Execute, name) if distributed.splits.contains_key(name) => {
                turn.state.progress.splitting = distributed.splits.remove(name);
            }
            (FromClient::Close, [PORTAL, name @ ..]) | (FromClient::Bind, name) => {
                drop(distributed.splits.remove(name))
            }
            _ => {}
        }
    }
    turn.state.progress.splitting.is_some()
}

fn note_portal(turn: &mut Turn<'_>, name: &[u8]) {
    let cell = turn.cell();
    if let Some(distributed) = turn
        .state
        .distributed()
        .filter(|distributed| distributed.first.is_some())
    {
        distributed.portals.insert(name.into(), cell);
    }
}

/// Brings a message to the branch that has its portal or its temporary tables, and ends all branches with the transaction.
fn find_branch(turn: &mut Turn<'_>, message: Request<'_>, first_branch: CellName, cache: &mut Cache) -> Sent {
    let relay = &mut *turn.binding.relay;
    let (portal, verdict) = match (message.tag, text(message.body).0) {
        (FromClient::Execute, name) => (Some(name), relay.transaction.portal(name).cloned()),
        (FromClient::Describe | FromClient::Close, [PORTAL, name @ ..]) => (Some(name), None),
        (FromClient::Describe, [STATEMENT, name @ ..]) => (
            None,
            relay.names.get(name).map(|named| Arc::clone(&named.statement.verdict)),
        ),
        _ => (None, relay.names.verdict(message, cache, relay.lexing)),
    };
    let runs = matches!(message.tag, FromClient::Execute | FromClient::Query);
    if let Some(effect @ (Effect::Commit | Effect::Rollback)) =
        verdict.as_ref().map(|verdict| verdict.effect).filter(|_| runs)
    {
        turn.binding.drain()?;
        return Err(match effect == Effect::Commit && !turn.has_failed() {
            true => commit::begin(turn),
            false => turn.pause(Task::RollBack),
        });
    }
    let route = verdict.as_ref().and_then(|verdict| verdict.route.as_ref());
    let needs_main = route.is_some_and(|route| route.main.is_some());
    let cell = match portal {
        Some(name) => {
            let (here, portals) = (turn.cell(), &mut turn.distributed().portals);
            let cell = portals.get(name).copied().unwrap_or(first_branch);
            if message.tag == FromClient::Close && cell == here {
                portals.remove(name);
            }
            cell
        }
        None if needs_main && first_branch.is_main() && message.tag != FromClient::Query => first_branch,
        None => return Ok(()),
    };
    one_cell::go_to(turn, cell).map(drop)
}
