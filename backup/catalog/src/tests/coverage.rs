use synapse_wal_types::{Lsn, TimelineId};
use synapse_wal_xlog::{SegmentSize, TimelineHistory};

use crate::{Coverage, Object, Stretch};

const SIZE: SegmentSize = SegmentSize::MIN;
const MIB: u64 = 1 << 20;

fn coverage(paths: &[&str]) -> Coverage {
    let objects = paths.iter().map(|path| Object::parse(path, SIZE).unwrap());
    Coverage::new(SIZE, objects)
}

fn first() -> TimelineHistory {
    TimelineHistory::first(TimelineId(1))
}

/// Timeline 2 branches off from timeline 1 half a mebibyte into segment 2.
fn second() -> TimelineHistory {
    let end = Lsn(2 * MIB + MIB / 2);
    first().branch(TimelineId(2), end, "promoted").unwrap()
}

#[test]
fn a_missing_segment_ends_what_can_be_reached() {
    let coverage = coverage(&[
        "wal/00000001/000000010000000000000001.zst",
        "wal/00000001/000000010000000000000002.zst",
        "wal/00000001/000000010000000000000004.zst",
    ]);
    assert_eq!(coverage.reach(&first(), Lsn(MIB + 5)), Lsn(3 * MIB));
    assert_eq!(coverage.reach(&first(), Lsn(3 * MIB)), Lsn(3 * MIB));
    let stretch = |start, end| Stretch {
        start: Lsn(start * MIB),
        end: Lsn(end * MIB),
    };
    assert_eq!(coverage.stretches(TimelineId(1)), [stretch(1, 3), stretch(4, 5)]);
}

#[test]
fn pieces_carry_on_where_segments_end() {
    let coverage = coverage(&[
        "wal/00000001/000000010000000000000001.zst",
        "wal/00000001/000000010000000000000002/00000000-00001000.zst",
        "wal/00000001/000000010000000000000002/00001000-00003000.zst",
        "wal/00000001/000000010000000000000002/00004000-00005000.zst",
    ]);
    assert_eq!(coverage.reach(&first(), Lsn(MIB)), Lsn(2 * MIB + 0x3000));
}

#[test]
fn each_byte_of_a_stretch_is_found_however_its_pieces_overlap() {
    let spans: Vec<(u64, u64)> = (0..4)
        .flat_map(|from| (from + 1..=4).map(move |to| (from, to)))
        .collect();
    for chosen in 0..1_u32 << spans.len() {
        let spans = spans.iter().enumerate().filter(|(at, _)| chosen >> at & 1 == 1);
        let path = |(from, to): &(u64, u64)| format!("wal/00000001/000000010000000000000001/{from:08X}-{to:08X}.zst");
        let paths: Vec<String> = spans.map(|(_, span)| path(span)).collect();
        let coverage = coverage(&paths.iter().map(String::as_str).collect::<Vec<_>>());
        for stretch in coverage.stretches(TimelineId(1)) {
            for at in stretch.start.0..=stretch.end.0 {
                assert_eq!(coverage.reach(&first(), Lsn(at)), stretch.end, "{paths:?}");
            }
        }
    }
}

#[test]
fn a_history_goes_through_its_ancestors_and_not_past_where_it_left_them() {
    let old = [
        "wal/00000001/000000010000000000000001.zst",
        "wal/00000001/000000010000000000000002.zst",
    ];
    let behind = "wal/00000001/000000010000000000000003.zst";
    // The old primary kept writing after the other server was promoted. That WAL does not belong to this history.
    let coverage_of = |more: &[&str]| coverage(&[&old[..], more].concat());
    assert_eq!(
        coverage_of(&[behind]).reach(&second(), Lsn(MIB)),
        Lsn(2 * MIB + MIB / 2)
    );
    let new = [
        "wal/00000002/000000020000000000000002.zst",
        "wal/00000002/000000020000000000000003.zst",
    ];
    let both = coverage_of(&[behind, new[0], new[1]]);
    assert_eq!(both.reach(&second(), Lsn(MIB)), Lsn(4 * MIB));
    let held = both.find(&second(), Lsn(2 * MIB)).unwrap();
    assert_eq!(held.object.to_string(), new[0]);
    assert_eq!(both.find(&first(), Lsn(2 * MIB)).unwrap().object.to_string(), old[1]);
}

#[test]
fn the_old_timelines_last_segment_may_stand_in_the_new_ones_files_only() {
    let coverage = coverage(&[
        "wal/00000001/000000010000000000000001.zst",
        "wal/00000002/000000020000000000000002.zst",
    ]);
    assert_eq!(coverage.reach(&second(), Lsn(MIB)), Lsn(3 * MIB));
    assert_eq!(coverage.reach(&first(), Lsn(MIB)), Lsn(2 * MIB));
}
