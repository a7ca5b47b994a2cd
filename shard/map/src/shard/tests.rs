use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::{Shard, ShardSet};

#[test]
fn a_list_is_printed_as_its_ranges() {
    for (text, printed) in [
        ("3, 1-2 ,255,2", Some("1-3,255")),
        ("0-255", Some("0-255")),
        ("256", None),
        ("5-4", None),
        ("-1", None),
        ("1,", None),
        ("", None),
    ] {
        assert_eq!(
            text.parse::<ShardSet>().ok().map(|set| set.to_string()).as_deref(),
            printed,
            "{text}"
        );
    }
}

fn shards() -> impl Strategy<Value = BTreeSet<Shard>> {
    prop::collection::btree_set(any::<u8>().prop_map(Shard), 1..200)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn it_is_a_set_and_reads_its_own_text(one in shards(), other in shards()) {
        let [a, b] = [&one, &other].map(|shards| ShardSet::from_iter(shards.iter().copied()));
        for (set, wanted) in [(a | b, &one | &other), (a & b, &one & &other), (a - b, &one - &other)] {
            prop_assert_eq!(set.count(), wanted.len());
            prop_assert!(set.iter().eq(wanted));
        }
        prop_assert_eq!(a.to_string().parse(), Ok(a));
    }

    #[test]
    fn any_text_is_refused_or_names_a_shard(text in "[0-9,+ é-]{0,9}") {
        prop_assert_ne!(text.parse(), Ok(ShardSet::EMPTY));
    }
}
