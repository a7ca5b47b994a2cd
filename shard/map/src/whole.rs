//! The law **whole or not at all**: a read of several cells sees each transaction in all its cells or in none, and each shard once.
//!
//! Each branch of a commit in several cells notes the commit's random id: the deciding branch once for each prepared
//! branch, and a prepared branch once for its deciding cell. A cell's *digest* for another cell is the XOR of all that
//! it has ever noted for that one. So two snapshots have the same common commits if their digests for each other are
//! equal.
//!
//! Rows move without their notes. So both cells of a move note it too, when the one gives and the other takes. Two
//! prepared branches know nothing of each other, and a cell may have had the rows, or get them next. So a read of two
//! cells asks all.

use std::collections::{BTreeMap, BTreeSet};

use synapse_engine_identity::CellName;

use crate::{ShardSet, Version};

/// What one snapshot of a cell shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// Whose it is.
    pub cell: CellName,
    /// The version of the cell's placement.
    pub version: Version,
    /// The shards that it serves.
    pub serves: ShardSet,
    /// The served shards that take writes.
    pub writes: ShardSet,
    /// The shards that the cell may have rows of.
    pub holds: ShardSet,
    /// For each other cell. One that is missing is 0.
    pub digests: BTreeMap<CellName, i64>,
    /// Cells that it knows to have been added. `main` knows all.
    pub others: BTreeSet<CellName>,
}

/// Why some snapshots are not those of one server. New ones may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Discord {
    /// A shard is in none of them or in two, or takes no writes.
    Shards,
    /// This cell has not been asked.
    Unasked(CellName),
    /// One has a commit that the other lacks, or may have.
    Commits(CellName, CellName),
    /// This one may lack a commit that has come before one which another shows. See [`must_be_current`](crate::must_be_current).
    Order(CellName),
}

impl Snapshot {
    /// The cell's digest for another cell.
    #[must_use]
    pub fn digest(&self, other: CellName) -> i64 {
        self.digests.get(&other).copied().unwrap_or(0)
    }

    /// Whether they are the snapshots of one server, as far as these shards go.
    ///
    /// Each cell is seen just before its statement takes a snapshot, and just after. Digests and versions never come back, so two
    /// equal ones are those of the snapshot between them.
    ///
    /// # Errors
    /// If that is not proven.
    pub fn agree(cells: &[[Snapshot; 2]], needed: ShardSet) -> Result<(), Discord> {
        let mut served = ShardSet::EMPTY;
        for [before, after] in cells {
            if before.version != after.version || served & after.serves != ShardSet::EMPTY {
                return Err(Discord::Shards);
            }
            served = served | after.serves;
        }
        let (is_alone, mut named) = (
            cells.len() == 1,
            cells.iter().flatten().flat_map(|snapshot| &snapshot.others),
        );
        if let Some(other) = named.find(|cell| !is_alone && cells.iter().all(|[asked, _]| asked.cell != **cell)) {
            return Err(Discord::Unasked(*other));
        }
        if if is_alone { needed } else { ShardSet::ALL } - served != ShardSet::EMPTY {
            return Err(Discord::Shards);
        }
        for [before, after] in cells.iter().filter(|_| !is_alone) {
            for [_, other] in cells.iter().filter(|[earlier, _]| earlier.cell != after.cell) {
                let theirs = other.digest(after.cell);
                if [before, after]
                    .iter()
                    .any(|snapshot| snapshot.digest(other.cell) != theirs)
                {
                    return Err(Discord::Commits(after.cell, other.cell));
                }
            }
        }
        Ok(())
    }

    /// Whether a write reaches these shards in these cells. Each has locked what it writes, so none leaves meanwhile.
    ///
    /// A shard that has closed since it was locked still takes the write. Its move waits for that lock, so the two would
    /// otherwise wait for each other.
    ///
    /// # Errors
    /// If one of them is in no cell, or was closed before it was locked.
    pub fn admit_write(cells: &[[Snapshot; 2]], needed: ShardSet) -> Result<(), Discord> {
        let writes = cells.iter().fold(ShardSet::EMPTY, |all, [before, after]| {
            all | before.writes & after.serves
        });
        (needed - writes == ShardSet::EMPTY)
            .then_some(())
            .ok_or(Discord::Shards)
    }
}

#[cfg(test)]
mod tests;
