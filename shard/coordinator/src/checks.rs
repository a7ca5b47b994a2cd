//! The law **the cell checks the route**: a stale map gives an error, and never 0 rows.

use std::sync::{Arc, LazyLock};

use synapse_shard_classify::{Effect, Verdict};
use synapse_shard_map::ShardSet;
use synapse_shard_relay::settings::literal;
use synapse_shard_relay::wire::FromServer;
use synapse_shard_relay::{Guard, Problem};
use synapse_shard_sql::{Broadcast, Crossing, Route};

use crate::dispatcher::{Server, Turn};
use crate::locate::RowCheck;
use crate::routing::Isolation;

/// What a cell has to check for a statement.
pub(crate) struct Check {
    pub(crate) route: Arc<Route>,
    pub(crate) shards: ShardSet,
    /// What the statement may change in all cells.
    pub(crate) broadcast: Broadcast,
    /// For a statement that has come to these shards by its rows.
    pub(crate) rows: Option<Box<RowCheck>>,
}

impl Check {
    pub(crate) fn of(route: Arc<Route>, shards: ShardSet) -> Self {
        Check {
            route,
            shards,
            broadcast: Broadcast::None,
            rows: None,
        }
    }
}

/// What a check comes before.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Before {
    /// A `Bind`, or a `Query` that gives the same answers in the extended form.
    Statement,
    /// Any other `Query`.
    Text,
}

impl Before {
    pub(crate) fn query(verdict: &Verdict) -> Self {
        let is_query = verdict.route.as_ref().and_then(|route| route.crossing) == Some(Crossing::Statement);
        match is_query && verdict.effect <= Effect::Write && verdict.controls.is_empty() && !verdict.has_parameters {
            true => Before::Statement,
            false => Before::Text,
        }
    }
}

/// What a server has to look out for, besides its placement.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Duty {
    /// Nothing: `main` has no prepared branches.
    Main,
    /// Prepared branches.
    Branches,
    /// These, and a snapshot that may lack one.
    Snapshot,
}

/// The check of one shard, which is `$1`. Plain SQL sees that all is as usual, in a tenth of the time that the functions take.
/// Otherwise they run, so each wait and each error is theirs. It leaves their lock on the placement too.
fn prepared(duty: Duty, locks_rows: bool) -> &'static str {
    static TEXTS: [LazyLock<[String; 2]>; 3] = [
        LazyLock::new(|| prepared_texts(Duty::Main)),
        LazyLock::new(|| prepared_texts(Duty::Branches)),
        LazyLock::new(|| prepared_texts(Duty::Snapshot)),
    ];
    &TEXTS[duty as usize][usize::from(locks_rows)]
}

/// For a statement that locks no rows, and for one that does. It runs with the client's search path.
fn prepared_texts(duty: Duty) -> [String; 2] {
    const SERVES: &str = "pg_catalog.get_bit(serves, $1)::pg_catalog.bool";
    let mut calls = "synapse.enter(ARRAY[$1], false)".to_owned();
    let mut is_unusual =
        "pg_catalog.current_setting('synapse.ddl_meanings', true) OPERATOR(pg_catalog.<>) ''".to_owned();
    // Before the first move the table is empty, and `main` has all shards.
    is_unusual += &match duty {
        Duty::Main => format!(" OR EXISTS (SELECT FROM synapse.placement WHERE NOT {SERVES})"),
        Duty::Branches | Duty::Snapshot => format!(
            " OR NOT EXISTS (SELECT FROM synapse.placement WHERE {SERVES}) \
             OR EXISTS (SELECT FROM pg_catalog.pg_prepared_xact())"
        ),
    };
    if duty == Duty::Snapshot {
        calls += ", synapse.check_snapshot(ARRAY[$1], '{}')";
        is_unusual += " OR NOT pg_catalog.starts_with(pg_catalog.current_setting('transaction_isolation'), 'read ')";
    }
    [
        format!("SELECT {calls} WHERE {is_unusual}"),
        format!(
            "SELECT {calls}, synapse.may_write($1) \
             WHERE CASE WHEN {is_unusual} THEN true ELSE NOT synapse.may_write($1) END"
        ),
    ]
}

/// What the cell has to run around a statement.
pub(crate) fn guard<'a>(turn: &mut Turn<'_>, check: &'a Check, before: Before) -> Option<Guard<'a>> {
    let Some(rows) = &check.rows else {
        return guard_of_route(turn, check, before);
    };
    if let Some(guard) = guard_of_route(turn, check, Before::Statement) {
        turn.binding.run_guard(&guard);
    }
    if !rows.is_behind {
        let lock = turn.distributed().departures.lock(check.shards);
        turn.binding.run_bound(&lock);
    }
    if rows.is_before {
        turn.binding.run_bound(&rows.guard);
    }
    let behind = rows.is_behind.then_some(&rows.guard);
    Some(Guard::Sent { behind })
}

/// The statement that the cell has to run first. `main` runs it once for a shard. Any other cell runs it each time, because it also
/// waits there for the prepared branches of commits that `main` shows already.
fn guard_of_route<'a>(
    turn: &mut Turn<'_>,
    Check {
        route,
        shards,
        broadcast,
        ..
    }: &'a Check,
    before: Before,
) -> Option<Guard<'a>> {
    let (server @ Server { cell, .. }, routing) = (turn.state.server, turn.state.routing.as_mut()?);
    let locked = if route.locks_rows { *shards } else { ShardSet::EMPTY };
    let is_new = (*shards - routing.entered) | (locked - routing.locked) != ShardSet::EMPTY
        || !cell.is_main() && routing.isolation == Isolation::ReadCommitted;
    let tenants = enter_tenants(route).filter(|_| !route.checks.is_empty());
    let is_due = !route.checks.is_empty()
        && (tenants.is_none() || route.tenants.has_others)
        && (is_new || route.releases && *shards != ShardSet::EMPTY);
    if route.releases {
        (routing.entered, routing.locked) = Default::default();
    } else if is_due {
        (routing.entered, routing.locked) = (routing.entered | *shards, routing.locked | locked);
    }
    let begin = routing.distributed.broadcasting.begin(*broadcast, route);
    if *broadcast > Broadcast::None {
        // The next check also says whether the catalogue still holds.
        routing.entered = ShardSet::EMPTY;
        routing.distributed.forget_checks();
    }
    // The snapshots of a distributed transaction are compared with each other.
    let may_be_old = server.checks_snapshots && !cell.is_main() && routing.distributed.first.is_none();
    let is_usual = tenants.is_none() && *broadcast == Broadcast::None && routing.awaited.is_empty();
    if is_due && is_usual && server.shows_placement && before == Before::Statement && shards.count() == 1 {
        let duty = match (cell.is_main(), may_be_old) {
            (true, _) => Duty::Main,
            (false, false) => Duty::Branches,
            (false, true) => Duty::Snapshot,
        };
        let (sql, argument) = (prepared(duty, route.locks_rows), shards.iter().next()?.0.into());
        return Some(Guard::Prepared { sql, argument });
    }
    let list = is_due.then(|| listed(shards.iter()));
    let enter = list.as_ref().map(|list| format!("synapse.enter('{{{list}}}', false)"));
    let lock = list.filter(|_| route.locks_rows).map(|list| {
        format!("pg_catalog.count(synapse.may_write(it)) FROM pg_catalog.unnest('{{{list}}}'::pg_catalog.int4[]) AS it")
    });
    let snapshot = (may_be_old && (is_due || tenants.is_some())).then(|| {
        let awaited = routing
            .awaited
            .iter()
            .filter(|(of, _)| *of == cell)
            .map(|(_, lock)| lock);
        format!(
            "synapse.check_snapshot('{{{}}}', '{{{}}}')",
            listed(shards.iter()),
            listed(awaited)
        )
    });
    let mut calls = [tenants, enter, snapshot, begin.map(String::from), lock]
        .into_iter()
        .flatten();
    let first = format!("SELECT {} AS \"{}\"", calls.next()?, Guard::COLUMN);
    Some(Guard::Text {
        sql: calls.fold(first, |sql, call| sql + ", " + &call),
        places: &route.checks,
    })
}

/// Sends the check before a statement of ours.
pub(crate) fn send(turn: &mut Turn<'_>, check: &Check) {
    if let Some(guard) = guard(turn, check, Before::Statement) {
        turn.binding.run_guard(&guard);
    }
}

/// A statement of one cell is sent. Its `EXPLAIN` names that cell.
pub(crate) fn count(turn: &mut Turn<'_>, check: Option<&Check>) {
    let Some(check) = check else { return };
    turn.state.routed += 1;
    if check.route.is_explain {
        let route = Problem::new("00000", format!("Route: one cell, {}", turn.cell()));
        turn.binding.relay.show(FromServer::Notice, &route.body("NOTICE"));
    }
}

/// The call by which a cell checks the tenants' tables of a statement.
fn enter_tenants(route: &Route) -> Option<String> {
    let names = &route.tenants.names;
    let resolved = names
        .iter()
        .map(|name| format!("pg_catalog.to_regclass({})", literal(name.as_bytes())));
    let resolved = Vec::from_iter(resolved).join(", ");
    (!names.is_empty()).then(|| format!("synapse.enter_tenants(ARRAY[{resolved}], {})", route.locks_rows))
}

fn listed(numbers: impl Iterator<Item = impl ToString>) -> String {
    Vec::from_iter(numbers.map(|number| number.to_string())).join(",")
}
