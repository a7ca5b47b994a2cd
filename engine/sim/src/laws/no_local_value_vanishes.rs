//! A local value is never overwritten, not even briefly, by a value whose write neither saw it nor outranks it.

use std::collections::{BTreeMap, BTreeSet};

use synapse_engine_identity::{Origin, TxnId};
use synapse_engine_replication::Deletes;

use super::truth::{Logged, Net, Place, Truth, logged, place, tells};
use crate::postgres::{Commit, Datum, Effect, Item, Row, Table};
use crate::world::World;

pub(super) fn check(world: &World, truth: &Truth) -> Result<(), String> {
    for (node, _) in world.present() {
        let (me, mut early) = (world.nodes[node].origin, BTreeSet::new());
        for entry in logged(world, node) {
            if let Logged::Undo(undo) = entry {
                early.extend(moved_in(truth, undo));
            }
            let Logged::Ours(commit, marker) = entry else { continue };
            let (origin, lsn) = (marker.origin, marker.last);
            // Resent values replace only those that no write has sent. Convergence shows if they replace more.
            if truth
                .locals
                .get(&TxnId { origin, lsn })
                .is_some_and(|local| local.resends)
            {
                continue;
            }
            for (place, (mut was, is)) in changed(commit) {
                for value in &mut was[1..] {
                    value.take_if(|value| early.contains(&(place, *value)));
                }
                let ok = match &is {
                    Some(new) => (1..was.len()).all(|at| may_stand(truth, me, place, at, (was[at], new[at]))),
                    None => may_go(truth, me, place, &was),
                };
                if !ok {
                    let (table, key) = place;
                    let what = format!(
                        "{me} at {}: {} {key} was {was:?} and is {is:?}",
                        commit.end,
                        table.name()
                    );
                    return Err(format!("{what}, by {marker:?}"));
                }
            }
        }
    }
    Ok(())
}

/// The values that an undo has fetched under another key than they were written to. The peer was ahead by a key change, so
/// the writes before that change pass over the row again. The local value is still under its old key meanwhile.
fn moved_in(truth: &Truth, undo: &Commit) -> Vec<(Place, u64)> {
    let mut moved = Vec::new();
    for item in &undo.items {
        if let Item::Change {
            table,
            effect: Effect::Insert { new } | Effect::Update { new, .. },
            ..
        } = item
            && table.keyed()
        {
            let at = place(*table, new);
            let writer = |value| truth.locals.get(truth.writers.get(&value)?);
            let values = new[1..]
                .iter()
                .flatten()
                .filter(|value| writer(**value).is_some_and(|it| !it.writes.contains_key(&at)));
            moved.extend(values.map(|value| (at, *value)));
        }
    }
    moved
}

/// The rows that existed before the transaction, each before and after it.
fn changed(commit: &Commit) -> BTreeMap<Place, (Row, Option<Row>)> {
    let mut rows: BTreeMap<Place, (Row, Option<Row>)> = BTreeMap::new();
    let mut inserted: BTreeMap<Place, ()> = BTreeMap::new();
    let mut displaced: BTreeMap<Place, Row> = BTreeMap::new();
    let mut left =
        |rows: &mut BTreeMap<Place, (Row, Option<Row>)>, at: Place, old: Option<&Row>, new: Option<&Row>| match (
            rows.get_mut(&at),
            old,
        ) {
            (Some(entry), _) => entry.1 = new.cloned(),
            (None, Some(old)) if !inserted.contains_key(&at) => {
                rows.insert(at, (old.clone(), new.cloned()));
            }
            (None, Some(_)) => {}
            (None, None) => {
                inserted.insert(at, ());
            }
        };
    for item in &commit.items {
        let Item::Change { table, effect, .. } = item else {
            continue;
        };
        if matches!(table, Table::Keyless | Table::Rivals | Table::Orphans) {
            continue;
        }
        match effect {
            Effect::Insert { new } if *table == Table::Displaced => {
                let image = new[..Table::Unique.columns().len()].to_vec();
                displaced.insert(place(Table::Unique, new), image);
            }
            Effect::Delete { old } if *table == Table::Displaced => drop(displaced.remove(&place(Table::Unique, old))),
            Effect::Insert { new } => left(&mut rows, place(*table, new), None, Some(new)),
            Effect::Delete { old } => left(&mut rows, place(*table, old), Some(old), None),
            Effect::Update { old, new, .. } if old[0] == new[0] => {
                left(&mut rows, place(*table, old), Some(old), Some(new));
            }
            Effect::Update { old, new, .. } => {
                left(&mut rows, place(*table, old), Some(old), None);
                left(&mut rows, place(*table, new), None, Some(new));
            }
            Effect::Truncate => rows
                .iter_mut()
                .filter(|(at, _)| at.0 == *table)
                .for_each(|(_, row)| row.1 = None),
        }
    }
    // A displaced row is not lost.
    for (at, image) in displaced {
        if let Some((_, is)) = rows.get_mut(&at) {
            is.get_or_insert(image);
        }
    }
    rows
}

/// Whether the new value of a column may stand. An update also sends columns that it did not change, so any transaction
/// that carried the new value may have brought it. A value that a key change did not send gives way to any sent value
/// whose write it had not seen.
fn may_stand(truth: &Truth, me: Origin, place: Place, column: usize, (was, is): (Datum, Datum)) -> bool {
    // A function may combine conflicting rows into any row.
    if !tells(place.0, column) || truth.ever(place.0, synapse_engine_replication::Rules::folds) {
        return true;
    }
    let over = was.and_then(|value| truth.writers.get(&value)).copied();
    let Some(over) = over.filter(|over| over.origin == me && was != is) else {
        return true;
    };
    let writes = || {
        truth
            .locals
            .iter()
            .filter_map(|(txn, local)| Some((*txn, local.writes.get(&place)?)))
    };
    let left = |by: TxnId| writes().any(|(txn, net)| net.left.contains(&column) && truth.concurrent(txn, by));
    writes().any(|(txn, net)| {
        let brought = net.left.contains(&column) && net.image.get(column) == Some(&is);
        let sent = net.carried.get(&column) == Some(&is);
        // A row moves with the value that it has here. That may differ from its origin's until it is resent.
        let may_replace = truth.may_replace(place, txn, over);
        may_replace && net.left.contains(&column) || (sent || brought) && (may_replace || left(txn))
    })
}

fn may_go(truth: &Truth, me: Origin, place: Place, was: &Row) -> bool {
    let values = was.iter().enumerate().filter(|(at, _)| tells(place.0, *at));
    let writers = values.filter_map(|(_, value)| truth.writers.get(&(*value)?));
    let Some(last) = writers.copied().filter(|txn: &TxnId| txn.origin == me).max() else {
        return true;
    };
    let deletes_win = truth.ever(place.0, |rules| rules.policy.deletes() == Deletes::Win);
    truth.locals.iter().any(|(txn, local)| {
        // A row may have replaced this one without all of its values. If that row is deleted later, the local value
        // goes with it.
        let dead = |net: &Net| !net.lives || !net.left.is_empty();
        let dead = local.writes.get(&place).is_some_and(dead) || local.truncated.contains(&place.0);
        dead && (truth.may_replace(place, *txn, last) || deletes_win)
    })
}
