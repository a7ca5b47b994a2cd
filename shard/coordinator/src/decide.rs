//! Has the router decide on a statement, and runs its decision.

use std::sync::Arc;

use derive_more::From;
use synapse_shard_classify::Verdict;
use synapse_shard_map::{Found, Needs, ShardSet};
use synapse_shard_oids::FIRST_USER_OID;
use synapse_shard_relay::wire::{formats, values};
use synapse_shard_relay::{Arguments, Problem, Relay, Sent, Stalled, Status, Step};
use synapse_shard_router::{Decision, Demand, Parameter, Refusal, Schema, Target, Values};
use synapse_shard_sql::{Broadcast, Obstacle, Route};

use crate::checks::Check;
use crate::dispatcher::Turn;
use crate::routing::EVERYTHING;
use crate::split::{ids, upserts};
use crate::{
    broadcast, claims, defaults, departures, each_cell, forwarding, locate, multi_cell, near, one_cell, search_path,
    seed,
};

/// How a statement goes on in the present cell.
pub(crate) enum Routed {
    /// The relay sends it as it is, behind this check. Without one the server refuses it, or needs none.
    Whole(Option<Check>),
    /// The relay only binds it. [`split`](crate::split) runs it.
    SplitInsert(Check),
    /// [`multi_cell`](crate::multi_cell) takes it over.
    MultiCellQuery,
}

/// Lets a statement go on only where its decision allows.
pub(crate) fn statement(turn: &mut Turn<'_>, verdict: &Verdict, arguments: &Arguments<'_>) -> Result<Routed, Stalled> {
    let route = usable_route(turn, verdict)?;
    run(turn, route, arguments, Some(verdict))
}

/// A `Bind` names a statement that only the server can know. It may do anything.
pub(crate) fn prepared_by_sql(turn: &mut Turn<'_>) -> Result<Option<Check>, Stalled> {
    if !turn.binding.is_bound() {
        return Ok(None);
    }
    match run(turn, Arc::new(Route::unparsed()), &Arguments::default(), None)? {
        Routed::Whole(check) => Ok(check),
        Routed::SplitInsert(_) | Routed::MultiCellQuery => unreachable!("only a text that was parsed is divided"),
    }
}

/// A function call of the protocol names its function by a number, which each server gives by itself. Drivers use it for large
/// objects.
pub(crate) fn function_call(turn: &mut Turn<'_>, call: &[u8]) -> Sent {
    let function = call.first_chunk().copied().map_or(0, u32::from_be_bytes);
    let route = Route {
        main: Some("a function call of the protocol".to_owned()),
        obstacle: (function >= FIRST_USER_OID).then(|| Obstacle::Code(format!("the function {function}"))),
        ..Route::default()
    };
    run(turn, Arc::new(route), &Arguments::default(), None).map(drop)
}

fn run(
    turn: &mut Turn<'_>,
    mut route: Arc<Route>,
    arguments: &Arguments<'_>,
    verdict: Option<&Verdict>,
) -> Result<Routed, Stalled> {
    if route.needs_block {
        require_block(turn)?;
    }
    departures::refuse_joins(turn, &route)?;
    claims::refuse_cursor(turn, &route, verdict)?;
    search_path::know(turn, &route)?;
    if turn.state.is_near {
        near::leave(turn, &route, arguments, verdict)?;
    }
    multi_cell::expect_reads(turn, &route)?;
    if verdict.is_some() && needs_plan(turn, &route)? {
        turn.distributed().departures.forecast = departures::Forecast::No;
        return Ok(Routed::MultiCellQuery);
    }
    let values = values_of(turn.binding.relay, arguments);
    let (mut by_names, mut rows) = (turn.state.path.needs(&route), None);
    if let Some(statement @ (located, _)) = route.located.clone().as_deref().zip(verdict)
        && matches!(
            turn.state.find(Demand::of(&route, &values, by_names).needs),
            Found::Several(..)
        )
        && let Some((needs, check)) = locate::find(turn, statement, arguments)?
    {
        (route, by_names, rows) = (Arc::clone(&located.route), needs, check.map(Box::new));
    }
    by_names.main |= verdict.is_some_and(|verdict| forwarding::is_impossible(&route, verdict));
    let demand = Demand::of(&route, &values, by_names);
    let (needs, schema) = (demand.needs, turn.distributed().broadcasting.schema());
    broadcast::await_followers(turn, needs)?;
    let decision = demand.decide(
        turn.state.map.as_ref().expect("only a session with a map is routed"),
        schema,
    );
    departures::forecast(turn, &route, &values, needs, &decision);
    let place = |turn: &mut Turn<'_>, target| {
        one_cell::place(turn, target, needs, verdict)?;
        defaults::know(turn, verdict, arguments).map_err(Held::from)
    };
    let placed = match seed::check(turn, &route, decision) {
        Decision::OneCell(Target::Cell(cell)) if !cell.is_main() && ids::are_in_main_only(turn, &route) => {
            return Ok(Routed::SplitInsert(Check::of(route, ShardSet::EMPTY)));
        }
        Decision::OneCell(Target::Cell(_) | Target::Unknown) if upserts::of(&route).is_some() => {
            return Ok(Routed::SplitInsert(Check::of(route, ShardSet::EMPTY)));
        }
        Decision::OneCell(target) => place(turn, target).map(|()| Broadcast::None),
        Decision::SplitInsert => return Ok(Routed::SplitInsert(Check::of(route, ShardSet::EMPTY))),
        Decision::MultiCellQuery => return Ok(Routed::MultiCellQuery),
        Decision::Broadcast(target, changes) => place(turn, target)
            .and_then(|()| broadcast::begin(turn, &route, changes, verdict))
            .and_then(|changes| each_cell::begin(turn, &route, arguments.sql, verdict).map(|()| changes)),
        Decision::EachCell(target) => one_cell::place(turn, target, needs, verdict)
            .and_then(|()| each_cell::begin(turn, &route, arguments.sql, verdict).map(|()| Broadcast::None)),
        Decision::Refuse(Refusal { what, detail, hint }) => {
            Err(Problem::new("0A000", what).detail(&detail).hint(&hint).into())
        }
    };
    turn.state.is_seeded |= route.seed.sets && placed.is_ok();
    turn.state.has_prepared_upsert |= route.by_name.prepares_upsert;
    match placed {
        Ok(broadcast) => Ok(Routed::Whole(Some(Check {
            broadcast,
            rows,
            ..Check::of(route, needs.shards)
        }))),
        Err(Held::Stalled(Stalled)) => Err(Stalled),
        Err(Held::Refused(problem)) => refuse(turn, problem, demand.is_unreadable().then_some(arguments)),
    }
}

/// If the router cannot read a key of these arguments, the server's own error for it comes first.
fn refuse(turn: &mut Turn<'_>, problem: Problem, unreadable: Option<&Arguments<'_>>) -> Result<Routed, Stalled> {
    turn.binding.drain()?;
    if let Some(arguments) = unreadable {
        turn.binding.let_server_read(arguments);
    }
    turn.binding.refuse(problem);
    turn.binding.drain().map(|()| Routed::Whole(None))
}

/// Whether a statement may need several cells although its route names none of them.
fn needs_plan(turn: &mut Turn<'_>, route: &Route) -> Result<bool, Stalled> {
    let has_changed = turn.distributed().broadcasting.schema() == Schema::Changed;
    let is_query = route.crossing.is_some() && route.tenants.names.is_empty() && route.broadcast < Broadcast::Block;
    let may_need = is_query && (route.asks_size || has_changed && route.has_tables);
    // A final query has had its plan.
    if !may_need || turn.state.progress.multi_cell.is_some() || !turn.state.has_moved_shards() {
        return Ok(false);
    }
    // Only then does the endpoint know what the last statement has changed.
    let shards = ShardSet::ALL;
    broadcast::await_followers(turn, Needs { main: false, shards })?;
    let is_dump = turn.binding.relay.reported("application_name") == Some(b"pg_dump");
    let asks_size = route.asks_size && route.broadcast == Broadcast::None && !is_dump;
    Ok(asks_size || route.has_tables && turn.distributed().broadcasting.has_new_meanings)
}

/// Why a statement does not go on in the present cell.
#[derive(From)]
pub(crate) enum Held {
    /// The statement waits, and is tried again.
    Stalled(Stalled),
    /// The client gets this error.
    Refused(Problem),
}

/// Holds a statement back while the catalogue cannot explain its names.
///
/// So is the first schema change of a block. The server locks a table to print a new policy, so the reading of the catalogue
/// would wait for that block, and its next statement for the reading.
pub(crate) fn usable_route(turn: &mut Turn<'_>, verdict: &Verdict) -> Result<Arc<Route>, Stalled> {
    let overtakes = verdict.route.as_ref().is_some_and(|route| route.overtakes_catalog)
        && turn.exchange().block == Status::InBlock
        && !turn.distributed().broadcasting.has_begun();
    let is_usable = |route: &Arc<Route>| !(route.is_outdated || overtakes) || needs_no_catalog(turn);
    if let Some(route) = verdict.route.clone().filter(is_usable) {
        return Ok(route);
    }
    turn.binding.drain()?;
    turn.binding.stop(Step::Catalog);
    Err(Stalled)
}

/// A cell that has all shards can run any statement. That then asks for all shards, so the switch of a move would refuse it.
/// Only a block that has changed the schema takes that risk, because the reading of the catalogue may wait for it.
fn needs_no_catalog(turn: &mut Turn<'_>) -> bool {
    let has_changed = turn.distributed().broadcasting.schema() == Schema::Changed;
    let mut placements = turn.state.map.iter().flat_map(|map| map.placements());
    turn.state.find(EVERYTHING) == Found::Cell(turn.cell())
        && (has_changed || placements.all(|placement| placement.moving.is_none()))
}

/// A server could not tell that a `DECLARE` lacks its block: a check or a further cell gives the statement one.
fn require_block(turn: &mut Turn<'_>) -> Sent {
    turn.binding.drain()?;
    if !turn.exchange().is_outside_transaction() {
        return Ok(());
    }
    let problem = Problem::new("25P01", "DECLARE CURSOR can only be used in transaction blocks");
    turn.binding.refuse_statement(problem)
}

/// A statement's values, as the router reads them.
pub(crate) fn values_of<'a>(relay: &Relay, arguments: &Arguments<'a>) -> Values<'a> {
    let (codes, bound) = formats(arguments.bound).unwrap_or_default();
    let parameter = |(at, value): (usize, _)| Parameter {
        value,
        is_binary: codes.get(at).or(codes.first()) == Some(&[0, 1]),
        of_type: arguments.types.get(at).copied().unwrap_or_default(),
    };
    Values {
        sql: arguments.sql,
        parameters: values(bound).enumerate().map(parameter).collect(),
        is_utf8: is_utf8(relay),
    }
}

/// Whether the client's texts have the encoding of the endpoint.
pub(crate) fn is_utf8(relay: &Relay) -> bool {
    matches!(relay.reported("client_encoding"), Some(b"UTF8" | b"SQL_ASCII"))
}
