use super::*;

#[test]
fn batches_have_each_number_once_and_none_is_empty() {
    assert_eq!(Vec::from_iter(batches(5, 2)), [1..=2, 3..=4, 5..=5]);
    assert_eq!(Vec::from_iter(batches(4, 2)), [1..=2, 3..=4]);
    assert_eq!(batches(0, 2).count(), 0);
}
