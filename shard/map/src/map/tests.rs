use super::*;
use crate::{Move, MoveId};

#[test]
fn a_shard_is_found_at_each_step_of_its_move_whichever_cell_is_heard_first() {
    let (main, b) = (CellName::MAIN, "b".parse().unwrap());
    let new = |cell, serves| Placement {
        cell,
        version: Version(0),
        serves,
        moving: None,
    };
    let id = MoveId {
        source: main,
        after: Version(0),
    };
    let (target, shards) = (b, "0-7".parse().unwrap());
    let sending = new(main, ShardSet::ALL).begin(Move { id, target, shards }).unwrap();
    let receiving = new(b, ShardSet::EMPTY).begin(Move { id, target, shards }).unwrap();
    let closed = sending.step(Some(Stage::Closed));
    let (given, taken) = (closed.step(Some(Stage::Given)), receiving.step(None));
    let needs = |main, shards: &str| Needs {
        main,
        shards: shards.parse().unwrap(),
    };
    for (placements, needs, found, is_switching) in [
        ([sending, receiving], needs(true, "0-255"), Found::Cell(main), false),
        ([closed, receiving], needs(false, "7"), Found::Cell(main), true),
        ([given, receiving], needs(false, "7"), Found::Unknown, true),
        ([given, receiving], needs(true, "7,8"), Found::Unknown, true),
        ([given, receiving], needs(false, "8"), Found::Cell(main), false),
        ([closed, taken], needs(false, "7"), Found::Cell(b), false),
        ([given, taken], needs(false, "7,8"), Found::Several(main, b), false),
        ([given, taken], needs(true, "7"), Found::Several(main, b), false),
        ([given, taken], Needs::default(), Found::Cell(main), false),
    ] {
        let mut map = Map::default();
        placements.into_iter().for_each(|placement| map.hear(placement));
        assert_eq!(
            (map.find(needs), map.is_switching(needs)),
            (found, is_switching),
            "{map:?} {needs:?}"
        );
    }
}
