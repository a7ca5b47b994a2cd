//! The law **the cell checks the route**: a stale map gives an error, and never 0 rows.

use std::sync::Arc;

use synapse_shard_map::ShardSet;
use synapse_shard_relay::settings::literal;
use synapse_shard_relay::wire::FromServer;
use synapse_shard_relay::{Guard, Problem};
use synapse_shard_sql::{Broadcast, Route};

use crate::dispatcher::{Server, Turn};
use crate::routing::Isolation;

/// What a cell has to check for a statement.
pub(crate) struct Check {
    pub(crate) route: Arc<Route>,
    pub(crate) shards: ShardSet,
    /// What the statement may change in all cells.
    pub(crate) broadcast: Broadcast,
}

impl Check {
    pub(crate) fn of(route: Arc<Route>, shards: ShardSet) -> Self {
        Check {
            route,
            shards,
            broadcast: Broadcast::None,
        }
    }
}

/// The statement that the cell has to run first. `main` runs it once for a shard. Any other cell runs it each time, because it also
/// waits there for the prepared branches of commits that `main` shows already.
pub(crate) fn guard<'a>(
    turn: &mut Turn<'_>,
    Check {
        route,
        shards,
        broadcast,
    }: &'a Check,
) -> Option<Guard<'a>> {
    let (Server { cell, checks_snapshots }, routing) = (turn.state.server, turn.state.routing.as_mut()?);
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
    let list = is_due.then(|| listed(shards.iter()));
    let enter = list.as_ref().map(|list| format!("synapse.enter('{{{list}}}', false)"));
    let lock = list.filter(|_| route.locks_rows).map(|list| {
        format!("pg_catalog.count(synapse.may_write(it)) FROM pg_catalog.unnest('{{{list}}}'::pg_catalog.int4[]) AS it")
    });
    // The snapshots of a distributed transaction are compared with each other.
    let may_be_old = checks_snapshots && !cell.is_main() && routing.distributed.first.is_none();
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
    Some(Guard {
        sql: calls.fold(first, |sql, call| sql + ", " + &call),
        places: &route.checks,
    })
}

/// Sends the check before a statement of ours.
pub(crate) fn send(turn: &mut Turn<'_>, check: &Check) {
    if let Some(guard) = guard(turn, check) {
        turn.binding.run(&guard.sql);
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
