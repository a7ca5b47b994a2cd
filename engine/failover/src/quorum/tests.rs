use super::*;

const SETTINGS: Settings = Settings {
    failover_after: Duration::from_secs(1),
    quorum_size: 0,
    priority: 100,
    return_after: None,
    awaits_applied: false,
    degrade_after: Some(Duration::from_micros(100)),
};

fn counted(peers: &[(u64, u64)]) -> Count {
    let mut count = Count::default();
    for (n, (durable, applied)) in peers.iter().enumerate() {
        let peer = format!("n{n}:1").parse().unwrap();
        count.stored(peer, Lsn(*durable));
        count.applied(peer, Lsn(*applied));
    }
    count
}

const fn at(durable: u64, applied: u64) -> Reached {
    Reached {
        durable: Lsn(durable),
        applied: Lsn(applied),
    }
}

#[test]
fn commits_return_as_far_as_a_quorum_has_them() {
    let peers = [(9, 3), (5, 5), (2, 1)];
    for (size, told) in [(2, at(9, 5)), (3, at(5, 3)), (4, at(2, 1)), (5, at(0, 0))] {
        assert_eq!(counted(&peers).settle(size), told, "a quorum of {size}");
    }
}

#[test]
fn an_excused_commit_still_has_to_be_durable() {
    let mut count = counted(&[(5, 1)]);
    count.excuse(Lsn(9));
    assert_eq!(count.settle(2), at(5, 5));
}

#[test]
fn commits_stop_waiting_after_the_limit_until_the_quorum_has_caught_up() {
    let mut count = counted(&[(5, 5)]);
    let held = count.settle(2);
    count.watch(held, Some(Lsn(8)), &SETTINGS, Monotonic(0));
    count.watch(held, Some(Lsn(8)), &SETTINGS, Monotonic(99));
    assert_eq!(count.stuck_for(Monotonic(99)), Some(Duration::from_micros(99)));
    assert_eq!(count.settle(2), held);
    count.watch(held, Some(Lsn(8)), &SETTINGS, Monotonic(100));
    assert_eq!(count.settle(2).durable, Lsn::MAX);
    assert_eq!(count.held(), held, "nothing becomes certain by it");
    count.watch(at(4, 4), Some(Lsn(8)), &SETTINGS, Monotonic(200));
    assert!(count.is_degraded());
    count.watch(held, Some(Lsn(5)), &SETTINGS, Monotonic(300));
    assert_eq!(count.settle(2), held);
}

#[test]
fn a_quorum_that_moves_is_not_stuck() {
    let mut count = counted(&[(5, 5)]);
    let held = count.settle(2);
    count.watch(held, Some(Lsn(8)), &SETTINGS, Monotonic(0));
    count.watch(at(4, 4), Some(Lsn(8)), &SETTINGS, Monotonic(500));
    assert_eq!(count.stuck_for(Monotonic(500)), None);
    assert!(!count.is_degraded());
}
