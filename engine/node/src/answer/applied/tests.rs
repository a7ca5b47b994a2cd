use std::time::Instant;

use synapse_engine_context::messages::Beat;
use synapse_engine_context::peer::{Again, Peer, Stop};
use synapse_engine_identity::{Incarnation, Origin, TxnId, VersionVector};
use synapse_wal_types::ErrorClass;
use synapse_wal_types::Lsn;

use super::blocked;

fn beat(held: bool) -> Option<(Beat, Instant)> {
    let beat = Beat {
        stamper: None,
        durable: VersionVector::new(),
        available: VersionVector::new(),
        from: Vec::new(),
        held,
        ordinal: 1,
    };
    Some((beat, Instant::now()))
}

fn stop() -> Stop {
    let origin = Origin {
        node: "n1".parse().unwrap(),
        incarnation: Incarnation(7),
    };
    Stop {
        txn: TxnId { origin, lsn: Lsn(0x10) },
        class: ErrorClass::Definite,
        message: "no such table".to_owned(),
        table: None,
        key: serde_json::Value::Null,
        again: Again::after(None, Instant::now()),
    }
}

#[test]
fn a_link_that_flows_or_is_only_slow_does_not_stand() {
    let (here, from) = ("n2".parse().unwrap(), "n1".parse().unwrap());
    let asked = Instant::now();
    assert_eq!(blocked(here, from, &Peer::default(), asked), None);
    assert_eq!(
        blocked(
            here,
            from,
            &Peer {
                beat: beat(false),
                trouble: Some("gone".to_owned()),
                ..Peer::default()
            },
            asked
        ),
        None
    );
}

#[test]
fn a_held_link_and_a_stopped_one_say_who_waits_for_whom() {
    let (here, from) = ("n2".parse().unwrap(), "n1".parse().unwrap());
    let asked = Instant::now();
    let held = Peer {
        beat: beat(true),
        ..Peer::default()
    };
    assert_eq!(
        blocked(here, from, &held, asked).as_deref(),
        Some("shipping from n1 to n2 is on hold")
    );
    assert_eq!(
        blocked(here, from, &held, Instant::now()),
        None,
        "it may have been resumed since it said so"
    );
    let stopped = Peer {
        beat: beat(true),
        stop: Some(stop()),
        ..Peer::default()
    };
    assert_eq!(
        blocked(here, from, &stopped, asked).as_deref(),
        Some("n2 cannot apply n1:7@0/10 of n1: no such table")
    );
}
