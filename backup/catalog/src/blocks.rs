use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use synapse_wal_types::Oid;
use synapse_wal_xlog::blocks::Change;
use synapse_wal_xlog::storage::DatabaseFiles;
use synapse_wal_xlog::{BlockNumber, Fork, RelFileLocator};

/// The blocks that a stretch of WAL changes. An incremental backup copies these.
///
/// A fork's *limit* is the smallest size to which it was truncated, or 0 if it was created. Adding a limit does not
/// remove blocks that were marked as changed before, and merging keeps the lower limit. A server extends a relation
/// by blocks that are not in the WAL until they are used. An incremental backup must therefore copy *every* block
/// from the limit to the relation's size, and every changed block below the limit. Taking blocks above the limit from
/// an older backup would bring deleted rows back.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(from = "Written", into = "Written")]
pub struct ChangedBlocks {
    forks: BTreeMap<ForkId, BlocksOf>,
    databases: BTreeSet<(Oid, Oid)>,
}

/// A fork of a relation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ForkId {
    /// The relation.
    pub relation: RelFileLocator,
    /// The fork of that relation.
    pub fork: Fork,
}

/// The changes to a fork.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct BlocksOf {
    /// No earlier contents are left from this block on. `None` when the fork was neither created nor truncated.
    pub limit: Option<BlockNumber>,
    /// The blocks that were written.
    pub changed: RoaringBitmap,
}

impl ChangedBlocks {
    /// Makes an empty set of changes.
    #[must_use]
    pub fn new() -> ChangedBlocks {
        ChangedBlocks::default()
    }

    /// Adds a change that a record makes.
    pub fn add(&mut self, change: Change) {
        match change {
            Change::Modified { relation, fork, block } => {
                self.forks
                    .entry(ForkId { relation, fork })
                    .or_default()
                    .changed
                    .insert(block.0);
            }
            Change::Limited { relation, fork, blocks } => {
                self.forks
                    .entry(ForkId { relation, fork })
                    .or_default()
                    .limit_to(blocks);
            }
            Change::Database(DatabaseFiles { database, tablespace }) => {
                self.databases.insert((tablespace, database));
            }
        }
    }

    /// Adds the changes of another stretch of WAL. The order of the two does not matter.
    pub fn merge(&mut self, other: ChangedBlocks) {
        for (id, theirs) in other.forks {
            let ours = self.forks.entry(id).or_default();
            if let Some(limit) = theirs.limit {
                ours.limit_to(limit);
            }
            ours.changed |= theirs.changed;
        }
        self.databases.extend(other.databases);
    }

    /// The changes to a fork; `None` when none of its blocks has changed.
    #[must_use]
    pub fn of(&self, id: ForkId) -> Option<BlocksOf> {
        let (tablespace, database) = (id.relation.tablespace, id.relation.database);
        let own = self.forks.get(&id).cloned();
        if !self.databases.contains(&(tablespace, database)) {
            return own;
        }
        let mut blocks = own.unwrap_or_default();
        blocks.limit_to(BlockNumber(0));
        Some(blocks)
    }

    /// The forks that are listed one by one, in order. The forks of a database that was copied or
    /// dropped as a whole are not listed.
    pub fn forks(&self) -> impl Iterator<Item = (&ForkId, &BlocksOf)> {
        self.forks.iter()
    }
}

impl BlocksOf {
    fn limit_to(&mut self, limit: BlockNumber) {
        self.limit = Some(self.limit.map_or(limit, |known| known.min(limit)));
    }
}

/// The serialized form. Block numbers are stored as the gaps between them, which are small.
#[derive(Serialize, Deserialize)]
struct Written {
    forks: Vec<WrittenFork>,
    databases: Vec<(Oid, Oid)>,
}

#[derive(Serialize, Deserialize)]
struct WrittenFork {
    tablespace: Oid,
    database: Oid,
    number: Oid,
    fork: u8,
    limit: Option<u32>,
    gaps: Vec<u32>,
}

impl From<ChangedBlocks> for Written {
    fn from(blocks: ChangedBlocks) -> Self {
        let forks = blocks.forks.into_iter().map(|(id, of)| {
            let mut next = 0;
            let gaps = of.changed.iter().map(|block| {
                let gap = block - next;
                next = block.saturating_add(1);
                gap
            });
            WrittenFork {
                tablespace: id.relation.tablespace,
                database: id.relation.database,
                number: id.relation.number,
                fork: id.fork as u8,
                limit: of.limit.map(|limit| limit.0),
                gaps: gaps.collect(),
            }
        });
        Written {
            forks: forks.collect(),
            databases: blocks.databases.into_iter().collect(),
        }
    }
}

impl From<Written> for ChangedBlocks {
    fn from(written: Written) -> Self {
        let forks = written.forks.into_iter().map(|fork| {
            let relation = RelFileLocator {
                tablespace: fork.tablespace,
                database: fork.database,
                number: fork.number,
            };
            let mut next = 0_u32;
            let changed = fork.gaps.into_iter().map(|gap| {
                let block = next.saturating_add(gap);
                next = block.saturating_add(1);
                block
            });
            let blocks = BlocksOf {
                limit: fork.limit.map(BlockNumber),
                changed: changed.collect(),
            };
            // An unknown number cannot come out of a footer whose checksum is right.
            let fork = Fork::from_number(u32::from(fork.fork)).unwrap_or(Fork::Main);
            (ForkId { relation, fork }, blocks)
        });
        ChangedBlocks {
            forks: forks.collect(),
            databases: written.databases.into_iter().collect(),
        }
    }
}
