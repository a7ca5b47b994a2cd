use synapse_engine_identity::CellName;

use crate::{Discord, ShardSet, Snapshot, Version};

fn name(cell: &str) -> CellName {
    cell.parse().unwrap()
}

fn set(shards: &str) -> ShardSet {
    shards.parse().unwrap_or(ShardSet::EMPTY)
}

/// A cell in which nothing changes during the read.
fn still(cell: &str, serves: &str, digests: &[(&str, i64)]) -> [Snapshot; 2] {
    let snapshot = Snapshot {
        cell: name(cell),
        version: Version(1),
        serves: set(serves),
        writes: set(serves),
        holds: set(serves),
        digests: digests.iter().map(|(other, digest)| (name(other), *digest)).collect(),
        others: [].into(),
    };
    [snapshot.clone(), snapshot]
}

#[test]
fn several_cells_must_serve_every_shard_once_whichever_are_needed() {
    for (of_main, of_b, wanted) in [
        ("0-127", "128-255", Ok(())),
        ("", "0-255", Ok(())),
        ("0-128", "128-255", Err(Discord::Shards)),
        ("0-126", "128-255", Err(Discord::Shards)),
    ] {
        let cells = [still("main", of_main, &[]), still("b", of_b, &[])];
        assert_eq!(Snapshot::agree(&cells, set("0,255")), wanted, "{of_main} and {of_b}");
    }
}

#[test]
fn one_cell_must_serve_what_is_needed_whatever_its_commits() {
    let mut cell = still("b", "0-9", &[("main", 7)]);
    cell[1].digests.insert(name("main"), 8);
    cell[1].others.insert(name("main"));
    for (needed, wanted) in [("0-9", Ok(())), ("3", Ok(())), ("9-10", Err(Discord::Shards))] {
        assert_eq!(
            Snapshot::agree(std::slice::from_ref(&cell), set(needed)),
            wanted,
            "{needed}"
        );
    }
}

#[test]
fn no_placement_may_change_during_a_read() {
    let mut cells = [still("main", "0-127", &[]), still("b", "128-255", &[])];
    cells[0][1].version = Version(2);
    for asked in [&cells[..], &cells[..1]] {
        assert_eq!(Snapshot::agree(asked, set("0")), Err(Discord::Shards));
    }
}

#[test]
fn all_four_digests_of_two_cells_must_be_equal() {
    for (digests, agrees) in [
        ([Some(7), Some(7), Some(7), Some(7)], true),
        ([None, None, Some(0), Some(0)], true),
        ([Some(7), Some(7), None, None], false),
        ([Some(6), Some(7), Some(7), Some(7)], false),
        ([Some(7), Some(6), Some(7), Some(7)], false),
        ([Some(7), Some(7), Some(6), Some(7)], false),
        ([Some(7), Some(7), Some(7), Some(6)], false),
        ([Some(6), Some(7), Some(6), Some(7)], false),
    ] {
        let mut cells = [still("main", "0-127", &[]), still("b", "128-255", &[])];
        for ((snapshot, other), digest) in cells.iter_mut().flatten().zip(["b", "b", "main", "main"]).zip(digests) {
            snapshot.digests.extend(digest.map(|value| (name(other), value)));
        }
        assert_eq!(Snapshot::agree(&cells, ShardSet::ALL).is_ok(), agrees, "{digests:?}");
    }
}

#[test]
fn the_two_cells_that_differ_are_named() {
    let cells = [
        still("main", "0-99", &[("b", 1), ("c", 2)]),
        still("b", "100-199", &[("main", 1), ("c", 3)]),
        still("c", "200-255", &[("main", 2), ("b", 4)]),
    ];
    let wanted = Discord::Commits(name("b"), name("c"));
    assert_eq!(Snapshot::agree(&cells, ShardSet::ALL), Err(wanted));
}

#[test]
fn a_cell_without_shards_must_have_been_asked_too() {
    let mut cells = vec![still("main", "0-127", &[]), still("b", "128-255", &[])];
    cells[0][1].others = [name("b"), name("empty")].into();
    assert_eq!(
        Snapshot::agree(&cells, ShardSet::ALL),
        Err(Discord::Unasked(name("empty")))
    );
    cells.push(still("empty", "", &[]));
    assert_eq!(Snapshot::agree(&cells, ShardSet::ALL), Ok(()));
}

#[test]
fn a_write_needs_its_shards_locked_before_and_served_after() {
    for (before, after, needed, wanted) in [
        ("0-127", "0-127", "0-255", Ok(())),
        ("1-127", "0-127", "0-255", Err(Discord::Shards)),
        ("0-127", "1-127", "0-255", Err(Discord::Shards)),
        ("1-127", "1-127", "1-255", Ok(())),
    ] {
        let mut cells = [still("main", "0-127", &[]), still("b", "128-255", &[])];
        (cells[0][0].writes, cells[0][1].serves) = (set(before), set(after));
        assert_eq!(
            Snapshot::admit_write(&cells, set(needed)),
            wanted,
            "{before}, then {after}"
        );
    }
}

#[test]
fn a_write_does_not_wait_for_a_move_that_waits_for_its_lock() {
    let [locked, mut closed] = still("main", "0-255", &[]);
    closed.writes = set("1-255");
    assert_eq!(Snapshot::admit_write(&[[locked, closed]], ShardSet::ALL), Ok(()));
}
