use super::*;

#[test]
fn the_shares_of_the_cells_are_even_and_have_each_shard_once() {
    assert_eq!([0, 1, 2].map(|cell| share(cell, 3)), [0..=84, 85..=169, 170..=255]);
    for cells in 1..=8 {
        assert!((0..cells).flat_map(|cell| share(cell, cells)).eq(0..SHARDS), "{cells}");
    }
}
