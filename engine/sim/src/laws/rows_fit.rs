//! No row meets another definition of its table than the one that it was written under.

use std::rc::Rc;

use synapse_engine_change::Block;

use crate::postgres::{Item, Migrated, Table};
use crate::world::World;

/// Checks transactions that a node is about to apply.
pub(crate) fn check(world: &World, node: usize, blocks: &[Rc<Block>]) -> Result<(), String> {
    let here = world.nodes[node].server.migrated;
    let is_changed = |block: &&Rc<Block>| {
        block
            .changes_of(0)
            .any(|change| change.relation().name == Table::Grown.name())
    };
    for txn in blocks.iter().filter(is_changed).map(|block| block.stamp(0).txn) {
        let wal = &world.nodes[world.index_of(txn.origin)].server.wal;
        let there = wal.commit_at(txn.lsn).migrated;
        if there != here && logged(world, node) != Some(there) {
            return Err(format!(
                "{txn} was written under {there:?}, and n{} has {here:?}",
                node + 1
            ));
        }
    }
    Ok(())
}

/// The last definition in a node's WAL. While that commit waits for a quorum it is invisible, and its lock keeps the applier out.
fn logged(world: &World, node: usize) -> Option<Migrated> {
    let items = world.nodes[node]
        .server
        .wal
        .commits()
        .iter()
        .flat_map(|commit| &commit.items);
    items.rev().find_map(|item| match item {
        Item::Migrated(to) => Some(*to),
        Item::Change { .. } | Item::Message { .. } => None,
    })
}
