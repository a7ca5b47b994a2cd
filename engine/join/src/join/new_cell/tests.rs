use super::*;

#[test]
fn only_the_first_member_begins_and_only_while_no_other_has() {
    let [b1, b2] = ["b1", "b2"].map(|name| name.parse::<NodeId>().unwrap());
    let [empty, filled] = [true, false].map(|empty| MemberStatus::New { empty });
    let cases = [
        (b1, vec![], None),
        (b1, vec![(b2, empty)], None),
        (b2, vec![(b1, empty)], Some(b1)),
        (b2, vec![(b1, MemberStatus::Copying)], Some(b1)),
        // b2 was alone when it began.
        (b1, vec![(b2, MemberStatus::Copying)], Some(b2)),
        (b1, vec![(b2, filled)], Some(b2)),
    ];
    for (me, others, expected) in cases {
        assert_eq!(awaited(me, b1, &others), expected, "{me}: {others:?}");
    }
}
