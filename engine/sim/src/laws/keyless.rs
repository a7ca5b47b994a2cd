//! A table without a key is a multiset. A transaction's changes are applied in their order, except for updates and
//! deletes that find no equal row. Inserts are never left out. Together with the law of exactly once this makes them
//! converge.

use synapse_engine_identity::TxnId;
use synapse_engine_replication::MarkerKind;
use synapse_wal_types::Lsn;

use super::truth::{Logged, Truth, logged};
use crate::postgres::{Effect, Item, Table};
use crate::world::World;

pub(super) fn check(world: &World, truth: &Truth) -> Result<(), String> {
    for (node, _) in world.present() {
        for entry in logged(world, node) {
            let Logged::Ours(commit, marker) = entry else { continue };
            let bound = |lsn| TxnId {
                origin: marker.origin,
                lsn,
            };
            // A copy's log has the void commits of its donor, and their undo.
            if marker.decided_at == Lsn::ZERO && world.is_void(bound(marker.last)) {
                continue;
            }
            let batch = truth.locals.range(bound(marker.first)..=bound(marker.last));
            let batch = batch.filter(|_| matches!(marker.kind, MarkerKind::Batch));
            let meant: Vec<&Effect> = batch.flat_map(|(_, local)| &local.keyless).collect();
            let done = commit.items.iter().filter_map(|item| match item {
                Item::Change { table, effect, .. } if *table == Table::Keyless => Some(effect),
                Item::Change { .. } | Item::Message { .. } | Item::Migrated(_) => None,
            });
            let done: Vec<&Effect> = done.collect();
            if !is_what_is_left_of(&done, &meant) {
                let (me, end) = (world.nodes[node].origin, commit.end);
                return Err(format!("{me} at {end} did {done:?} for {meant:?}"));
            }
        }
    }
    Ok(())
}

fn is_what_is_left_of(done: &[&Effect], meant: &[&Effect]) -> bool {
    let mut done = done.iter().peekable();
    for effect in meant {
        if done.next_if_eq(&effect).is_none() && matches!(effect, Effect::Insert { .. }) {
            return false;
        }
    }
    done.next().is_none()
}
