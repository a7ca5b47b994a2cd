use synapse_engine_identity::{Hlc, Incarnation};

use super::*;

fn origin(node: &str) -> Origin {
    Origin {
        node: node.parse().unwrap(),
        incarnation: Incarnation(1),
    }
}

fn two() -> Members {
    let mut members = Members::listed(origin("n1"), 1);
    members.meet(origin("n2"), None);
    members
}

/// For each of n1 and n2: what it has journalled, and what it has applied of the other.
fn reports(n1: (u64, u64), n2: (u64, u64)) -> [Report; 2] {
    [("n1", "n2", n1), ("n2", "n1", n2)].map(|(node, other, (journalled, applied))| Report {
        origin: origin(node),
        journalled: Lsn(journalled),
        applied: VersionVector::from_iter([(origin(other), Lsn(applied))]),
    })
}

const fn bytes(own: u64, all: u64) -> JournalBytes {
    JournalBytes { own, all, limit: 100 }
}

#[test]
fn nothing_is_overdrawn_while_waiting_can_bring_room() {
    let caught_up = reports((10, 20), (20, 10));
    let cases = [
        ("there is room", bytes(90, 99), &caught_up[..]),
        ("the peer lags", bytes(90, 100), &reports((10, 20), (20, 9))),
        ("this node lags", bytes(90, 100), &reports((10, 19), (20, 10))),
        ("the peer is silent", bytes(90, 100), &caught_up[..1]),
    ];
    for (why, bytes, reports) in cases {
        assert_eq!(Overdraft::default().ceiling_bytes(bytes, &two(), reports), 0, "{why}");
    }
}

#[test]
fn each_step_waits_for_what_was_journalled_when_the_last_was_used_up() {
    let mut overdraft = Overdraft::default();
    let mut look = |bytes, n1, n2| overdraft.ceiling_bytes(bytes, &two(), &reports(n1, n2));
    assert_eq!(look(bytes(90, 100), (10, 20), (20, 10)), 115);
    assert_eq!(look(bytes(110, 120), (11, 20), (20, 11)), 115, "it is not used up");
    assert_eq!(look(bytes(116, 126), (12, 20), (21, 11)), 115, "both lag");
    assert_eq!(look(bytes(116, 130), (12, 21), (29, 12)), 141, "n2 has written more");
    assert_eq!(look(bytes(50, 60), (12, 29), (29, 12)), 0, "there is room again");
}

#[test]
fn of_a_peer_only_what_it_can_ship_is_awaited() {
    let n2 = origin("n2");
    let journalled = |last_txn, end, applied_here| {
        let heartbeat = Heartbeat {
            origin: n2,
            captured: Lsn(99),
            last_txn: Lsn(last_txn),
            applied: VersionVector::new(),
            settled: VersionVector::new(),
            durable: VersionVector::from_iter([(n2, Lsn(end))]),
            hlc: Hlc(0),
            clock: Hlc(0),
        };
        Report::of_peer(&heartbeat, &VersionVector::from_iter([(n2, Lsn(applied_here))])).journalled
    };
    assert_eq!(journalled(0, 5, 0), Lsn::ZERO, "it has never written");
    assert_eq!(journalled(20, 20, 0), Lsn(20));
    assert_eq!(journalled(30, 20, 10), Lsn(20), "its journal is full");
    assert_eq!(journalled(30, 5, 0), Lsn::ZERO, "its log may be empty");
}

#[test]
fn an_applier_that_waits_for_the_own_log_gets_one_step() {
    let (mut overdraft, lagging) = (Overdraft::default(), reports((10, 19), (20, 10)));
    overdraft.note_blocked_applier();
    assert_eq!(overdraft.ceiling_bytes(bytes(90, 100), &two(), &lagging), 115);
    assert_eq!(overdraft.ceiling_bytes(bytes(116, 126), &two(), &lagging), 115);
}
