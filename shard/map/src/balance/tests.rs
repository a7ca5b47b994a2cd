use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use synapse_engine_identity::{CellName, Region};

use crate::{Error, Layout, Move, Planned, Shard, ShardSet, Usage};

fn cell(number: usize) -> CellName {
    format!("c{number}").parse().unwrap()
}

fn region(name: &str) -> Region {
    name.parse().unwrap()
}

fn one_cell() -> Layout {
    Layout {
        shards: [(cell(0), Usage::default()); 256],
        capacities: [(cell(0), 1)].into(),
        pins: [].into(),
        homes: [].into(),
        regions: [].into(),
    }
}

/// Also checks that each shard moves once, and that nothing is left to do.
fn carry_out(layout: &mut Layout) -> Vec<Planned> {
    let (plan, mut moved) = (layout.plan().unwrap(), ShardSet::EMPTY);
    for planned in &plan {
        assert!((1..=Move::SHARDS_MAX).contains(&planned.shards.count()) && planned.shards & moved == ShardSet::EMPTY);
        moved = moved | planned.shards;
        for shard in planned.shards.iter() {
            assert_eq!(
                std::mem::replace(&mut layout.shards[shard.index()].0, planned.target),
                planned.source
            );
        }
    }
    assert_eq!(layout.plan(), Ok(Vec::new()));
    plan
}

fn count(layout: &Layout, number: usize) -> usize {
    layout.shards.iter().filter(|(owner, _)| *owner == cell(number)).count()
}

#[test]
fn a_new_cell_takes_its_share_and_no_other_shard_moves() {
    let mut layout = one_cell();
    for new in 1..10 {
        layout.capacities.insert(cell(new), 1);
        assert!(carry_out(&mut layout).iter().all(|planned| planned.target == cell(new)));
        assert!((0..=new).all(|number| (count(&layout, number) * (new + 1)).abs_diff(256) <= 256 / 20));
    }
    layout.capacities.insert(cell(3), 0);
    assert!(carry_out(&mut layout).iter().all(|planned| planned.source == cell(3)));
    assert_eq!(count(&layout, 3), 0);
}

#[test]
fn a_busy_shard_gets_a_cell_to_itself_and_the_others_are_even() {
    let mut layout = one_cell();
    layout.shards.iter_mut().for_each(|(_, usage)| usage.bytes = u64::MAX);
    layout.shards[7].1.transactions = u64::MAX;
    layout.capacities.extend([(cell(1), 1), (cell(2), 1)]);
    carry_out(&mut layout);
    let mut counts = [0, 1, 2].map(|number| count(&layout, number));
    counts.sort_unstable();
    assert_eq!(counts, [1, 127, 128]);
}

#[test]
fn a_new_cell_of_a_young_cluster_gets_half_of_the_keys_to_come() {
    let mut layout = one_cell();
    layout
        .shards
        .iter_mut()
        .take(24)
        .for_each(|(_, usage)| usage.bytes = 100);
    layout.capacities.insert(cell(1), 1);
    carry_out(&mut layout);
    let used = layout.shards[..24].iter().filter(|(owner, _)| *owner == cell(1));
    assert_eq!(used.count(), 12);
    assert!(count(&layout, 1).abs_diff(128) <= 128 / 20);
}

#[test]
fn a_shard_without_a_cell_is_named() {
    let mut layout = one_cell();
    layout.capacities.insert(cell(0), 0);
    assert_eq!(layout.plan(), Err(Error::NoRoom(Shard(0))));
    layout.pins.insert(Shard(9), cell(1));
    assert_eq!(layout.plan(), Err(Error::NoRoom(Shard(9))));
}

/// Cell 0 lies in `us`, and has all shards. Cells 1 and 2 lie in `eu`.
fn with_homes_in_eu(count: u8) -> Layout {
    Layout {
        capacities: (0..3).map(|number| (cell(number), 1)).collect(),
        homes: (0..count).map(|shard| (Shard(shard), region("eu"))).collect(),
        regions: (0..).map(cell).zip(["us", "eu/fra", "eu/ams"].map(region)).collect(),
        ..one_cell()
    }
}

#[test]
fn shards_go_home_and_the_others_even_the_cells_as_far_as_they_can() {
    for (homes, expected) in [(10, [85, 85, 85]), (170, [85, 85, 85]), (250, [6, 125, 125])] {
        let mut layout = with_homes_in_eu(homes);
        carry_out(&mut layout);
        assert!(layout.shards[..homes.into()].iter().all(|(owner, _)| *owner != cell(0)));
        let counts = [0, 1, 2].map(|number| count(&layout, number));
        let is_near = |(count, expected): (&usize, usize)| count.abs_diff(expected) <= expected / 20 + 1;
        assert!(counts.iter().zip(expected).all(is_near), "{homes}: {counts:?}");
    }
}

#[test]
fn a_pin_a_drain_or_a_cell_without_a_region_does_not_break_a_home() {
    let mut layout = with_homes_in_eu(1);
    layout.pins.insert(Shard(0), cell(0));
    assert_eq!(layout.plan(), Err(Error::PinnedAway(Shard(0), region("eu"), cell(0))));
    layout.pins.clear();
    layout.capacities.insert(cell(1), 0);
    carry_out(&mut layout);
    assert_eq!(layout.shards[0].0, cell(2));
    layout.regions.remove(&cell(2));
    assert_eq!(layout.plan(), Err(Error::NoRoomAtHome(Shard(0), region("eu"))));
    layout.pins.insert(Shard(0), cell(1));
    carry_out(&mut layout);
    assert_eq!(layout.shards[0].0, cell(1));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_plan_brings_each_shard_home_or_there_is_no_cell_for_one(
        shards in prop::collection::vec((0..5_usize, 0..3_u64, 0..6_usize), 256),
        capacities in prop::array::uniform5(prop::sample::select(&[0_u16, 1, 1, 1, 2, 5][..])),
    ) {
        // The last cell has no region. Half of the shards have no home, and a third no rows.
        const HOMES: [(&str, &[usize]); 3] = [("us", &[0]), ("eu", &[1, 2, 3]), ("eu/fra", &[1, 2])];
        let home = |at: usize| HOMES.get(shards[at].2);
        let mut layout = Layout {
            shards: std::array::from_fn(|at| (cell(shards[at].0), Usage { bytes: shards[at].1.pow(8), transactions: 0 })),
            capacities: (0..).map(cell).zip(capacities).collect(),
            pins: [].into(),
            homes: ShardSet::ALL.iter().filter_map(|it| Some((it, region(home(it.index())?.0)))).collect(),
            regions: (0..).map(cell).zip(["us", "eu/fra", "eu/fra/a", "eu"].map(region)).collect(),
        };
        if HOMES.iter().any(|(_, cells)| cells.iter().all(|it| capacities[*it] == 0)) {
            prop_assert!(matches!(layout.plan(), Err(Error::NoRoomAtHome(..))));
            return Ok(());
        }
        carry_out(&mut layout);
        for (at, (owner, _)) in layout.shards.iter().enumerate() {
            prop_assert!(layout.capacities[owner] > 0);
            prop_assert!(home(at).is_none_or(|(_, cells)| cells.iter().any(|it| cell(*it) == *owner)));
        }
    }

    #[test]
    fn pins_hold_and_the_other_bytes_follow_the_capacities(
        shards in prop::collection::vec((0..5_usize, 200..1000_u64), 256),
        capacities in prop::array::uniform4(0..3_u16),
        pins in prop::collection::btree_map(any::<u8>().prop_map(Shard), (0..5_usize).prop_map(cell), 0..6),
    ) {
        let shards = std::array::from_fn(|at| (cell(shards[at].0), Usage { bytes: shards[at].1, transactions: 0 }));
        let capacities = (0..).map(cell).zip([1].into_iter().chain(capacities)).collect();
        let mut layout = Layout { shards, capacities, pins, ..one_cell() };
        carry_out(&mut layout);
        let Layout { shards, capacities, pins, .. } = &layout;
        for (shard, (owner, _)) in ShardSet::ALL.iter().zip(shards) {
            prop_assert!(pins.get(&shard).map_or(capacities[owner] > 0, |pin| pin == owner));
        }
        let bytes = |of: &CellName| shards.iter().filter(|(cell, _)| cell == of).map(|(_, usage)| usage.bytes).sum::<u64>();
        let levels = Vec::from_iter(capacities.iter().filter_map(|(of, capacity)| bytes(of).checked_div((*capacity).into())));
        prop_assert!(levels.iter().max().unwrap() * 94 <= levels.iter().min().unwrap() * 105, "{levels:?}");
    }
}

#[test]
fn a_cell_is_overloaded_a_fifth_above_its_share() {
    let [main, b] = ["main", "b"].map(|name| name.parse().unwrap());
    for (in_main, capacity, is_overloaded) in [(153, 1, false), (154, 1, true), (154, 2, false), (100, 1, true)] {
        let layout = Layout {
            shards: std::array::from_fn(|at| (if at < in_main { main } else { b }, Usage::default())),
            capacities: [(main, capacity), (b, 1)].into(),
            ..one_cell()
        };
        assert_eq!(layout.is_overloaded(), is_overloaded, "{in_main} {capacity}");
    }
}
