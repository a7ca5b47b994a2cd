use synapse_wal_types::Oid;
use synapse_wal_xlog::blocks::Change;
use synapse_wal_xlog::storage::DatabaseFiles;
use synapse_wal_xlog::{BlockNumber, Fork, RelFileLocator};

use crate::{BlocksOf, ChangedBlocks, ForkId};

const TABLE: RelFileLocator = RelFileLocator {
    tablespace: Oid(1663),
    database: Oid(5),
    number: Oid(16384),
};

fn modified(block: u32) -> Change {
    Change::Modified {
        relation: TABLE,
        fork: Fork::Main,
        block: BlockNumber(block),
    }
}

fn limited(blocks: u32) -> Change {
    Change::Limited {
        relation: TABLE,
        fork: Fork::Main,
        blocks: BlockNumber(blocks),
    }
}

fn of(changes: &[Change]) -> ChangedBlocks {
    let mut blocks = ChangedBlocks::new();
    changes.iter().for_each(|change| blocks.add(*change));
    blocks
}

const MAIN: ForkId = ForkId {
    relation: TABLE,
    fork: Fork::Main,
};

/// Whether an incremental backup must copy this block, if the fork still has it.
fn is_carried(blocks: &BlocksOf, block: u32) -> bool {
    blocks.limit.is_some_and(|limit| block >= limit.0) || blocks.changed.contains(block)
}

#[test]
fn a_cut_takes_back_no_block_and_everything_behind_it_is_carried() {
    let blocks = of(&[modified(7), modified(200), limited(100), modified(3)])
        .of(MAIN)
        .unwrap();
    let carried: Vec<u32> = (0..300).filter(|block| is_carried(&blocks, *block)).collect();
    let expected: Vec<u32> = [3, 7].into_iter().chain(100..300).collect();
    assert_eq!(carried, expected);
}

#[test]
fn stretches_merge_in_any_order() {
    let (first, second) = (
        of(&[modified(1), limited(50)]),
        of(&[limited(9), modified(1), modified(70)]),
    );
    let (mut one, mut other) = (first.clone(), second.clone());
    one.merge(second);
    other.merge(first);
    assert_eq!(one, other);
    assert_eq!(one, of(&[modified(1), modified(70), limited(9)]));
}

#[test]
fn a_database_that_was_copied_is_new_in_every_fork() {
    let whole = Change::Database(DatabaseFiles {
        database: TABLE.database,
        tablespace: TABLE.tablespace,
    });
    let blocks = of(&[whole]);
    assert!(is_carried(&blocks.of(MAIN).unwrap(), 0));
    let elsewhere = RelFileLocator {
        database: Oid(6),
        ..TABLE
    };
    let elsewhere = ForkId {
        relation: elsewhere,
        fork: Fork::Main,
    };
    assert_eq!(blocks.of(elsewhere), None);
}

#[test]
fn they_are_written_and_read_back() {
    let mut blocks = of(&[modified(0), modified(1), modified(u32::MAX - 1), limited(0)]);
    blocks.add(Change::Database(DatabaseFiles {
        database: Oid(1),
        tablespace: Oid(2),
    }));
    let bytes = postcard::to_vec(&blocks).unwrap();
    assert_eq!(postcard::from_bytes::<ChangedBlocks>(&bytes).unwrap(), blocks);
}
