use synapse_wal_types::{Lsn, PgTimestamp, SystemId, TimelineId};
use synapse_wal_xlog::{SegmentSize, TimelineHistory};

use crate::{BackupId, Heard, Keep, Life, Lineage, Manifest, Object, Pack, Rivals};

const HOUR: i64 = 3_600_000_000;

fn id(hour: i64) -> BackupId {
    BackupId::at(PgTimestamp(hour * HOUR))
}

/// A backup that was taken at `hour`. It begins at as many mebibytes of WAL, and uses packs of the
/// backups taken at the hours in `packs`.
fn backup(hour: i64, packs: &[i64]) -> Manifest {
    Manifest {
        id: id(hour),
        parent: None,
        system: SystemId(1),
        version: 150_000,
        timeline: TimelineId(1),
        start: Lsn(hour.cast_unsigned() << 20),
        stop: Lsn((hour.cast_unsigned() << 20) + 100),
        started: PgTimestamp(hour * HOUR),
        stopped: PgTimestamp(hour * HOUR + 1),
        of_standby: false,
        checksums: true,
        damaged: Vec::new(),
        backup_label: String::new(),
        tablespaces: Vec::new(),
        directories: Vec::new(),
        files: Vec::new(),
        packs: packs
            .iter()
            .map(|hour| Pack {
                backup: id(*hour),
                number: 1,
            })
            .collect(),
        frames: Vec::new(),
    }
}

/// The lineage of a cluster that was never restored.
fn one() -> Lineage {
    Lineage::new([life(TimelineHistory::first(TimelineId(1)), None, None)])
}

fn life(history: TimelineHistory, began: Option<i64>, last: Option<i64>) -> Life {
    let [began, last] = [began, last].map(|hour| hour.map(|hour| PgTimestamp(hour * HOUR)));
    let end = last.map_or(Lsn::ZERO, |_| Lsn(u64::MAX));
    Life {
        history,
        began,
        last,
        end,
        heard: None,
        retired: None,
    }
}

fn objects(hours: std::ops::Range<i64>) -> Vec<(Object, u64)> {
    let of = |hour| {
        let segment = format!("wal/00000001/00000001000000000000{hour:04X}.zst");
        let segment = Object::parse(&segment, SegmentSize::MIN).unwrap();
        [
            Object::Manifest(id(hour)),
            Object::Pack {
                backup: id(hour),
                number: 1,
            },
            segment,
        ]
    };
    hours.flat_map(of).map(|object| (object, 1)).collect()
}

fn names(unneeded: &[(Object, u64)]) -> Vec<String> {
    unneeded.iter().map(|(object, _)| object.to_string()).collect()
}

#[test]
fn a_kept_backup_keeps_the_packs_that_it_names_and_its_wal() {
    let complete = [backup(1, &[1]), backup(2, &[1, 2]), backup(3, &[1, 3])];
    let keep = Keep {
        backups: 1,
        since: None,
    };
    let unneeded = keep.unneeded(&complete, &[], &objects(1..4), &one());
    let expected = [
        Object::Manifest(id(1)).to_string(),
        Object::Manifest(id(2)).to_string(),
        Object::Pack {
            backup: id(2),
            number: 1,
        }
        .to_string(),
        "wal/00000001/000000010000000000000001.zst".to_owned(),
        "wal/00000001/000000010000000000000002.zst".to_owned(),
    ];
    assert_eq!(names(&unneeded), expected);
}

#[test]
fn a_window_keeps_the_last_backup_before_it() {
    let complete: Vec<Manifest> = (1..8).map(|hour| backup(hour, &[hour])).collect();
    let keep = Keep {
        backups: 1,
        since: Some(PgTimestamp(4 * HOUR + HOUR / 2)),
    };
    let kept: Vec<BackupId> = keep
        .backups(&complete, &one())
        .iter()
        .map(|manifest| manifest.id)
        .collect();
    assert_eq!(kept, [id(7), id(6), id(5), id(4)]);
}

#[test]
fn a_backup_in_the_making_keeps_what_it_names() {
    let complete = [backup(1, &[1]), backup(2, &[2])];
    let keep = Keep {
        backups: 1,
        since: None,
    };
    let unneeded = keep.unneeded(&complete, &[backup(3, &[1])], &objects(1..4), &one());
    let packs = unneeded
        .iter()
        .filter(|(object, _)| matches!(object, Object::Pack { .. }));
    assert_eq!(packs.count(), 0);
}

#[test]
fn a_restore_point_goes_with_the_last_backup_before_it() {
    let point = |minutes: i64, is_named| {
        (
            Object::Point {
                time: PgTimestamp(minutes * HOUR / 60),
                is_named,
            },
            1,
        )
    };
    let points = [point(90, true), point(119, false), point(121, false), point(200, true)];
    let complete = [backup(1, &[1]), backup(2, &[2]), backup(3, &[3])];
    let keep = Keep {
        backups: 2,
        since: None,
    };
    assert_eq!(keep.unneeded(&complete, &[], &points, &one()), points[..2]);
}

#[test]
fn without_a_backup_nothing_goes() {
    let keep = Keep {
        backups: 0,
        since: None,
    };
    assert_eq!(keep.unneeded(&[], &[], &objects(1..4), &one()), []);
    assert_eq!(keep.backups(&[backup(1, &[1])], &one()).len(), 1);
}

/// Backups were taken at hours 1 and 3. At hour 5 the cluster was recovered to hour 2,
/// and has been on timeline 2 since.
fn gone_back() -> (Lineage, [Manifest; 2]) {
    let first = TimelineHistory::first(TimelineId(1));
    let second = first.branch(TimelineId(2), Lsn(2 << 20), "").unwrap();
    let lives = [life(first, None, Some(4)), life(second, Some(5), Some(9))];
    (Lineage::new(lives), [backup(1, &[1]), backup(3, &[3])])
}

#[test]
fn a_cluster_that_went_back_keeps_the_backup_that_it_lives_from() {
    let (lineage, complete) = gone_back();
    let kept = |backups, since: Option<i64>| {
        let since = since.map(|hour| PgTimestamp(hour * HOUR));
        let kept = Keep { backups, since }.backups(&complete, &lineage);
        kept.iter().map(|manifest| manifest.id).collect::<Vec<_>>()
    };
    assert_eq!(kept(1, None), [id(1)]);
    // The part of timeline 1 that was left behind can still be restored as long as it lies in the window.
    assert_eq!(kept(1, Some(4)), [id(3), id(1)]);
    assert_eq!(kept(1, Some(6)), [id(1)]);
}

#[test]
fn each_moment_belongs_to_the_timeline_on_which_the_cluster_lived_then() {
    let (lineage, _) = gone_back();
    let at = |hour: i64| lineage.at(Some(PgTimestamp(hour * HOUR))).unwrap().unwrap();
    assert_eq!([3, 4, 6].map(|hour| at(hour).history.timeline().0), [1, 1, 2]);
    assert_eq!(lineage.left(at(3)), Some(PgTimestamp(5 * HOUR)));
    assert_eq!(lineage.at(None).unwrap().unwrap().history.timeline(), TimelineId(2));
}

#[test]
fn a_copy_that_writes_beside_its_original_is_noticed() {
    let first = TimelineHistory::first(TimelineId(1));
    let copy = first.branch(TimelineId(2), Lsn(2 << 20), "").unwrap();
    let lineage = Lineage::new([life(first, None, Some(9)), life(copy, Some(5), Some(6))]);
    assert_eq!(lineage.at(None), Err(Rivals([1, 2].map(TimelineId))));
    let before = lineage.at(Some(PgTimestamp(4 * HOUR))).unwrap().unwrap();
    assert_eq!(before.history.timeline(), TimelineId(1));
    // Both timelines may be in use, and keep their backups.
    let complete = [backup(1, &[1]), backup(8, &[8])];
    let keep = Keep {
        backups: 1,
        since: None,
    };
    assert_eq!(keep.backups(&complete, &lineage).len(), 2);
}

#[test]
fn a_server_that_was_stopped_for_good_is_no_rival() {
    let first = TimelineHistory::first(TimelineId(1));
    let copy = first.branch(TimelineId(2), Lsn(2 << 20), "").unwrap();
    let lives = [life(first, None, Some(9)), life(copy, Some(5), Some(6))];
    let retired = Some(Heard {
        end: Lsn(u64::MAX),
        time: PgTimestamp(10 * HOUR),
    });
    for (stopped, goes_on) in [(0, 2), (1, 1)] {
        let mut lives = lives.clone();
        lives[stopped].retired = retired;
        let lineage = Lineage::new(lives.clone());
        assert_eq!(
            lineage.at(None).unwrap().unwrap().history.timeline(),
            TimelineId(goes_on)
        );
        // The server was not stopped: it has reported again.
        lives[stopped].heard = Some(PgTimestamp(11 * HOUR));
        assert!(Lineage::new(lives).at(None).is_err());
    }
}

#[test]
fn an_old_server_whose_clock_was_ahead_is_no_rival() {
    let first = TimelineHistory::first(TimelineId(1));
    let next = first.branch(TimelineId(2), Lsn(2 << 20), "").unwrap();
    let mut lives = [life(first, None, Some(9)), life(next, Some(5), Some(6))];
    // All of the old server's WAL is part of the new timeline's history.
    lives[0].end = Lsn(2 << 20);
    let lineage = Lineage::new(lives);
    assert_eq!(lineage.at(None).unwrap().unwrap().history.timeline(), TimelineId(2));
}

#[test]
fn a_backup_that_was_taken_under_a_wrong_clock_is_as_old_as_its_wal() {
    let mut complete = [backup(1, &[1]), backup(2, &[2]), backup(3, &[3])];
    complete[0].id = id(99);
    let keep = Keep {
        backups: 1,
        since: None,
    };
    let kept: Vec<BackupId> = keep
        .backups(&complete, &one())
        .iter()
        .map(|manifest| manifest.id)
        .collect();
    assert_eq!(kept, [id(3)]);
}

#[test]
fn a_backup_that_is_kept_for_good_keeps_its_own_wal() {
    let complete: Vec<Manifest> = (1..6).map(|hour| backup(hour, &[hour])).collect();
    let mut objects = objects(1..6);
    objects.push((Object::Kept(id(2)), 1));
    let keep = Keep {
        backups: 1,
        since: None,
    };
    let gone = names(&keep.unneeded(&complete, &[], &objects, &one()));
    let is_of = |hour: i64| {
        gone.iter()
            .any(|name| name.contains(&id(hour).to_string()) || name.contains(&format!("{hour:04X}.zst")))
    };
    assert_eq!([1, 2, 3, 4, 5].map(is_of), [true, false, true, true, false]);
}
