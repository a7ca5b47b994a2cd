//! A row whose new shard key belongs to another cell goes there before its statement ends (decision 43).
//! `engine/setup/sql/shard/departures.sql` is the servers' side.
//!
//! The law **nobody waits for a row that leaves**: a statement that writes without a shard key would find such a row deleted, and miss
//! it in both cells. So it shares a lock that a departure holds alone.

use std::collections::{BTreeMap, BTreeSet};

use synapse_engine_identity::{CellName, advisory};
use synapse_shard_map::{Discord, Found, Needs, Shard, ShardSet};
use synapse_shard_relay::wire::{Field, Response};
use synapse_shard_relay::{Bound, Keep, Problem, Sent, Status};
use synapse_shard_router::{Decision, Values};
use synapse_shard_sql::{Broadcast, NewKeys, Route};

use crate::admission::{ask_admitted, ask_with_word};
use crate::branches::Branches;
use crate::branches::ask::Failure;
use crate::dispatcher::Turn;
use crate::distributed::sync::Begin;
use crate::multi_cell::snapshots::{believe_map, serving};
use crate::multi_cell::{locks, retries};
use crate::others::kept;
use crate::port::{Cells, Connection, Node};

/// How the refusal of `synapse.change_key` begins.
const WOULD_LEAVE: &[u8] = b"a row would leave its cell";
const SHARE_LOCKS: &str = concat!(
    "SELECT pg_catalog.pg_advisory_xact_lock_shared(",
    advisory!(class departure),
    ", pg_catalog.int4and(it, 31)) FROM pg_catalog.unnest($1::pg_catalog.int4[]) AS it"
);
const HOLD_LOCKS: &str = "SELECT synapse.keep_writers_out($1)";
const HAS_ANY: &str = "SELECT synapse.has_departures()";
const TAKE: &str = "SELECT * FROM synapse.take_departures($1)";
const ARRIVE: &str = "SELECT * FROM synapse.arrive($1, $2)";
const ARE_APART: &str = "SELECT synapse.has_rows_apart(false)";

/// The departures of a transaction.
#[derive(Debug, Default)]
pub(crate) struct Departures {
    /// For the statement that was routed last.
    pub(crate) forecast: Forecast,
    /// The cells whose servers let rows depart now.
    due: BTreeSet<CellName>,
    /// The cells that rows have left or come to.
    involved: BTreeSet<CellName>,
    /// Whether a foreign key joins rows of two shards, as it may until the commit.
    are_apart: bool,
}

/// Whether rows of a statement depart. If they do against the forecast, the server refuses and the transaction is repeated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Forecast {
    #[default]
    No,
    Maybe,
    /// It takes its lock before it writes. Two statements that first shared it would wait for each other.
    Yes,
}

impl Departures {
    /// The statement that was routed last runs in this cell. Returns whether its server has to be told to let rows depart.
    pub(crate) fn expect_in(&mut self, cell: CellName) -> bool {
        self.forecast != Forecast::No && self.due.insert(cell)
    }

    pub(crate) fn has_rows_apart(&self) -> bool {
        self.are_apart
    }

    /// A statement has failed, or the client has rolled back to a savepoint.
    pub(crate) fn undone(&mut self) {
        self.due.clear();
        self.are_apart = !self.involved.is_empty();
    }

    /// What comes before the guard of a statement that writes or locks rows of these shards, which it has looked up.
    pub(crate) fn lock(&self, shards: ShardSet) -> Bound {
        let sql = if self.forecast == Forecast::Yes {
            HOLD_LOCKS
        } else {
            SHARE_LOCKS
        };
        kept(sql, &[array(shards.iter()).as_bytes()])
    }
}

/// Refuses a statement whose route may rest on a foreign key that does not hold now.
pub(crate) fn refuse_joins(turn: &mut Turn<'_>, route: &Route) -> Sent {
    let joins = route.sharded_names > 1 || route.has_sharded_code;
    if !joins || !turn.distributed().departures.are_apart || turn.has_failed() {
        return Ok(());
    }
    let what = "the statement joins sharded tables, and a row is apart from those that refer to it";
    let problem = Problem::new("0A000", what)
        .detail("This transaction has given one of them a shard key of another cell.")
        .hint("First give the others that key too, with one UPDATE for each table.");
    turn.binding.refuse_statement(problem)
}

/// Only a repeat of a whole transaction is sure to give the same answers, so a statement within a block does not count on it.
pub(crate) fn forecast(turn: &mut Turn<'_>, route: &Route, values: &Values<'_>, needs: Needs, decision: &Decision) {
    let is_single = turn.exchange().block == Status::Idle && *decision != Decision::MultiCellQuery;
    // Code would look for the rows of its new key in the old cell.
    let can_depart =
        route.is_lone && route.sharded_names > 0 && !route.has_sharded_code && route.broadcast == Broadcast::None;
    let forecast = match &route.new_keys {
        _ if !can_depart => Forecast::No,
        NewKeys::Given(key) if let Some(new) = values.shards_of(route, std::slice::from_ref(key)) => {
            let shards = ShardSet::from_iter(new) | needs.shards;
            match turn.state.find(Needs { shards, ..needs }) {
                _ if shards.count() == 1 && !turn.routing().expects_departures => Forecast::No,
                Found::Several(..) => Forecast::Yes,
                Found::Cell(_) | Found::Unknown => Forecast::Maybe,
            }
        }
        _ if turn.routing().expects_departures => Forecast::Yes,
        NewKeys::Given(_) | NewKeys::Unknown if !is_single => Forecast::Maybe,
        NewKeys::Given(_) | NewKeys::Unknown | NewKeys::None => Forecast::No,
    };
    turn.distributed().departures.forecast = forecast;
}

/// Returns whether a row has wanted to depart against the forecast, and the transaction begins again.
pub(crate) fn repeats(turn: &mut Turn<'_>, error: Response<'_>) -> bool {
    let is_meant = error.field(Field::Code) == b"0A000" && error.field(Field::Message).starts_with(WOULD_LEAVE);
    let repeats = is_meant && !turn.routing().expects_departures && turn.binding.can_repeat_after_error();
    if repeats {
        turn.routing().expects_departures = true;
        turn.binding.move_after_error();
    }
    repeats
}

/// Brings the rows that the last statement has sent off to their cells, and returns these. The transaction is parked.
pub(crate) async fn deliver(branches: &mut Branches<'_, impl Cells>) -> Result<BTreeSet<CellName>, Failure> {
    let mut targets = BTreeSet::new();
    while let Some(cell) = branches.distributed().departures.due.pop_first() {
        while branches.connections.get(cell)?.node().proves_order() && is_true(branches, cell, HAS_ANY).await? {
            branches.distributed().departures.involved.insert(cell);
            branches.read_first(Begin::Plain).await?;
            let [Some(batch), Some(shards)] = &ask_with_word(branches, cell, TAKE).await?[..] else {
                return Err(Failure::Lost);
            };
            let shards = elements(shards).map(|shard| shard.parse().ok().map(Shard));
            offer(branches, batch, (1..).zip(shards).collect(), &mut targets).await?;
        }
    }
    if !targets.is_empty() {
        branches.distributed().departures.involved.extend(&targets);
        let mut are_apart = false;
        for cell in branches.distributed().departures.involved.clone() {
            are_apart |= is_true(branches, cell, ARE_APART).await?;
        }
        branches.distributed().departures.are_apart = are_apart;
    }
    Ok(targets)
}

/// Offers a batch to one cell after the other, until each of its departures has arrived. `left` has their shards, where known.
async fn offer(
    branches: &mut Branches<'_, impl Cells>,
    batch: &str,
    mut left: BTreeMap<u32, Option<Shard>>,
    targets: &mut BTreeSet<CellName>,
) -> Result<(), Failure> {
    loop {
        let wanted = left.values().copied().collect::<Option<ShardSet>>();
        let mut waits = wanted.is_some();
        for cell in serving(&believe_map(branches), wanted.unwrap_or(ShardSet::ALL)) {
            branches.join([cell]).await?;
            locks::follow(branches, [cell]).await?;
            let (before, numbers) = (left.len(), array(left.keys()));
            branches.distributed().writes_in(cell);
            let [Some(others), Some(is_moving)] = &ask_admitted(branches, cell, ARRIVE, &[batch, &numbers]).await?[..]
            else {
                return Err(Failure::Lost);
            };
            let others = BTreeSet::from_iter(elements(others).filter_map(|number| number.parse::<u32>().ok()));
            left.retain(|number, _| others.contains(number));
            targets.extend((left.len() < before).then_some(cell));
            waits |= is_moving == "t";
            if left.is_empty() {
                return Ok(());
            }
        }
        if !waits {
            let what = "update violates a foreign key constraint, because no cell has the row's new parent";
            return Err(Failure::Refused(
                Problem::new("23503", what).hint("Insert the parent first."),
            ));
        }
        retries::wait_for(branches, Discord::Shards).await?;
        // The move may be waiting for this transaction.
        if branches.can_release() {
            return Err(branches.release_for_retry().await);
        }
    }
}

async fn is_true(branches: &mut Branches<'_, impl Cells>, cell: CellName, sql: &str) -> Result<bool, Failure> {
    branches.put(cell, &kept(sql, &[]))?;
    let row = branches.answer(cell, Keep::Values).await?.rows.pop();
    Ok(row.is_some_and(|row| row == [Some("t".to_owned())]))
}

/// Of an array of numbers.
pub(crate) fn elements(array: &str) -> impl Iterator<Item = &str> {
    array.split(['{', ',', '}']).filter(|element| !element.is_empty())
}

fn array(numbers: impl Iterator<Item = impl ToString>) -> String {
    format!(
        "{{{}}}",
        Vec::from_iter(numbers.map(|number| number.to_string())).join(",")
    )
}
