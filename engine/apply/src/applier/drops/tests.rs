use std::collections::HashMap;
use std::sync::Arc;

use synapse_engine_change::{Identity, Part, Relation, Transaction};
use synapse_engine_context::messages::Dropped;
use synapse_engine_identity::{Epoch, Hlc, Incarnation, Origin, VersionVector};
use synapse_engine_plan::DroppedTable;
use synapse_wal_types::{Lsn, PgTimestamp, Xid};

use super::{Drops, Heard, MadeAnew, Said};

fn relation(name: &str) -> Relation {
    Relation {
        schema: "app".to_owned(),
        name: name.to_owned(),
        identity: Identity::Default,
        columns: Vec::new(),
    }
}

fn origin(node: &str) -> Origin {
    Origin {
        node: node.parse().unwrap(),
        incarnation: Incarnation(1),
    }
}

fn txn(lsn: u64, xid: u32) -> Transaction {
    Transaction {
        lsn: Lsn(lsn),
        hlc: Hlc(0),
        context: Arc::new(VersionVector::new()),
        epoch: Epoch(0),
        term: None,
        commit_ts: PgTimestamp(1_000),
        xid: Xid(xid),
        changes: 0..0,
        part: Part::Whole,
    }
}

fn drops(column: Option<&str>, since: Option<MadeAnew>) -> Drops {
    let dropped = Dropped {
        column: column.map(str::to_owned),
        lsn: Lsn(100),
        xid: Xid(7),
    };
    let table = ("n1".parse().unwrap(), "app".to_owned(), "t".to_owned());
    let said = Said {
        dropped: vec![dropped],
        since,
    };
    Drops(HashMap::from([(table, said)]))
}

#[test]
fn what_was_written_before_a_table_was_dropped_is_for_nobody() {
    let drops = drops(None, None);
    let gone = |table, column, node, lsn, xid| {
        drops.gone(&relation(table), column, (origin(node), &txn(lsn, xid)), None) == DroppedTable::Yes
    };
    assert!(gone("t", None, "n1", 99, 1));
    assert!(gone("t", Some("a"), "n1", 99, 1));
    assert!(gone("t", None, "n1", 101, 7), "the transaction that dropped it");
    assert!(!gone("t", None, "n1", 101, 1), "a table made anew under its name");
    assert!(!gone("t", None, "n2", 99, 1), "another origin's");
    assert!(!gone("u", None, "n1", 99, 1), "another table");
}

#[test]
fn a_dropped_column_takes_no_other_with_it() {
    let drops = drops(Some("a"), None);
    let gone = |column| drops.gone(&relation("t"), column, (origin("n1"), &txn(99, 1)), None) == DroppedTable::Yes;
    assert!(gone(Some("a")));
    assert!(!gone(Some("b")));
    assert!(!gone(None));
}

#[test]
fn rows_for_a_table_made_anew_here_wait_until_their_origin_has_said_of_which_they_are() {
    let made = |id| {
        Some(MadeAnew {
            id,
            dropped_at: PgTimestamp(2_000),
        })
    };
    let gone = |drops: &Drops, made| drops.gone(&relation("t"), None, (origin("n1"), &txn(101, 1)), made);
    assert_eq!(gone(&Drops::default(), made(1)), DroppedTable::Unknown);
    assert_eq!(gone(&drops(None, made(1)), made(1)), DroppedTable::No, "it has said so");
    assert_eq!(
        gone(&drops(None, made(1)), made(2)),
        DroppedTable::Unknown,
        "dropped once more"
    );
    let long_ago = Some(MadeAnew {
        id: 1,
        dropped_at: PgTimestamp(-100_000_000),
    });
    assert_eq!(
        gone(&Drops::default(), long_ago),
        DroppedTable::No,
        "nothing of before is on its way any more"
    );
}

#[test]
fn what_a_peer_heard_before_the_origins_last_drop_lets_no_row_into_the_new_table() {
    let made = Some(MadeAnew {
        id: 1,
        dropped_at: PgTimestamp(2_000),
    });
    let dropped = |lsn| Dropped {
        column: None,
        lsn: Lsn(lsn),
        xid: Xid(7),
    };
    let gone = |times_here, lsn| {
        let heard = Heard::of(&[dropped(50), dropped(100)]);
        let said = Said::default().with(vec![heard], times_here, made);
        let table = ("n1".parse().unwrap(), "app".to_owned(), "t".to_owned());
        Drops(HashMap::from([(table, said)])).gone(&relation("t"), None, (origin("n1"), &txn(lsn, 1)), made)
    };
    assert_eq!(gone(2, 40), DroppedTable::Yes);
    assert_eq!(gone(2, 101), DroppedTable::No);
    assert_eq!(gone(3, 99), DroppedTable::Yes);
    assert_eq!(gone(3, 101), DroppedTable::Unknown);
}
