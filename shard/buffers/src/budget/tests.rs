use super::*;

const MB: usize = 1 << 20;

#[test]
fn large_shares_leave_room_for_small_ones_and_all_come_back() {
    let budget = Budget::new(16 * MB);
    let mut large = budget.share();
    let (mut other, mut small) = (large.another(), budget.share());
    large.grow_to(10 * MB).unwrap();
    assert_eq!(other.grow_to(5 * MB).unwrap_err().free, 4 * MB);
    large.grow_to(14 * MB).unwrap();
    small.grow_to(2 * MB).unwrap();
    assert_eq!(other.grow_to(1), Err(Exhausted { wanted: 1, free: 0 }));
    large.shrink_to(MB);
    assert_eq!(budget.used(), 3 * MB);
    drop((large, small));
    assert_eq!(budget.used(), 0);
}
