use std::collections::BTreeSet;
use std::sync::Arc;

use proptest::prelude::*;
use synapse_engine_change::{Change, ChangeSet, Column, Identity, OpCode, Relation, Value};
use synapse_engine_identity::TxnId;
use synapse_wal_pgoutput::{InStream, Message, decode};
use synapse_wal_types::{Lsn, PgTimestamp};

use crate::{Attribute, Command, Encoder, Id, Reach, Round, Span, Step, Table, Weave};

fn relation(name: &str) -> Arc<Relation> {
    let id = Column {
        name: "id".to_owned(),
        key: true,
        type_oid: 25,
    };
    Arc::new(Relation {
        schema: "public".to_owned(),
        name: name.to_owned(),
        identity: Identity::Default,
        columns: vec![id],
    })
}

fn push(set: &mut ChangeSet, table: &str, op: OpCode, key: u8) {
    let values = (op != OpCode::Truncate).then_some(Value::Text(std::slice::from_ref(&key)));
    set.push(&relation(table), op, 0, values).unwrap();
}

/// The changes that a consumer gets of these branches.
fn woven(branches: &[ChangeSet]) -> Vec<Change<'_>> {
    let (mut weave, mut next, mut sent) = (Weave::new(branches.len()), vec![0; branches.len()], Vec::new());
    for (at, set) in branches.iter().enumerate() {
        set.iter(0..set.len()).for_each(|change| weave.note(at, &change));
    }
    loop {
        let open = branches.iter().enumerate().filter(|(at, set)| next[*at] < set.len());
        let Some(at) = weave.choose(open.map(|(at, set)| (at, Some(set.get(next[at]))))) else {
            return sent;
        };
        let change = branches[at].get(next[at]);
        sent.extend(weave.pass(at, &change).then_some(change));
        next[at] += 1;
    }
}

proptest! {
    /// Each statement deletes a row, inserts it, takes it to another cell, or truncates.
    #[test]
    fn a_consumer_ends_with_the_rows_of_a_transaction_in_several_cells(
        mut cells in prop::array::uniform4(prop::option::of(0..3_usize)),
        statements in prop::collection::vec((0..5_u8, prop::option::weighted(0.8, 0..3_usize)), 1..10),
    ) {
        let keys = |cells: &[Option<usize>]| BTreeSet::from_iter((0..4_u8).filter(|key| cells[*key as usize].is_some()));
        let (mut rows, mut branches) = (keys(&cells), vec![ChangeSet::new(); 3]);
        let mut journeys = [0; 4];
        for (key, to) in statements {
            if key == 4 {
                branches.iter_mut().for_each(|set| push(set, "t", OpCode::Truncate, 0));
                cells = [None; 4];
                continue;
            }
            journeys[key as usize] += 1;
            if let Some(from) = std::mem::replace(&mut cells[key as usize], to) {
                push(&mut branches[from], "t", OpCode::DeleteKey, key);
            }
            to.into_iter().for_each(|to| push(&mut branches[to], "t", OpCode::Insert, key));
        }
        let mut has_met_key = false;
        for change in woven(&branches) {
            match change {
                Change::Insert { new, .. } => has_met_key |= !rows.insert(new.get(0).flat().1[0]),
                Change::Delete { old, .. } => drop(rows.remove(&old.tuple().get(0).flat().1[0])),
                Change::Update { .. } | Change::Truncate { .. } => rows.clear(),
            }
        }
        prop_assert_eq!(rows, keys(&cells));
        prop_assert!(!has_met_key || journeys.iter().any(|it| *it > 1), "a row that is written once meets no duplicate");
    }

    #[test]
    fn no_command_panics(text in "(START_REPLICATION|CREATE_REPLICATION_SLOT|DROP_REPLICATION_SLOT) ( |SLOT|LOGICAL|pgoutput|a|é|0/0|[(),;'\"]|publication_names){0,24}") {
        prop_assert!(Command::parse(&text).is_some());
    }
}

#[test]
fn the_deciding_branch_truncates_all_tables_at_once() {
    let mut branches = vec![ChangeSet::new(); 2];
    for (branch, table) in [(0, "sharded"), (1, "unsharded"), (1, "sharded")] {
        push(&mut branches[branch], table, OpCode::Truncate, 0);
    }
    push(&mut branches[0], "sharded", OpCode::Insert, 1);
    let names = Vec::from_iter(woven(&branches).iter().map(|it| it.relation().name.as_str()));
    assert_eq!(names, ["unsharded", "sharded", "sharded"]);
}

#[test]
fn no_row_of_another_branch_divides_a_truncate() {
    let mut branches = vec![ChangeSet::new(); 2];
    // The deciding branch has the turn, because the other waits for its delete.
    push(&mut branches[1], "sharded", OpCode::DeleteKey, 1);
    push(&mut branches[0], "sharded", OpCode::Insert, 1);
    for (branch, table) in [(0, "sharded"), (1, "unsharded"), (1, "sharded")] {
        push(&mut branches[branch], table, OpCode::Truncate, 0);
    }
    let truncates = Vec::from_iter(woven(&branches).iter().map(|it| matches!(it, Change::Truncate { .. })));
    assert_eq!(truncates, [false, false, true, true]);
}

#[test]
fn a_row_between_two_truncates_comes_after_the_first() {
    let mut branches = vec![ChangeSet::new(); 2];
    let (truncate, insert) = (OpCode::Truncate, OpCode::Insert);
    for (branch, op) in [(0, truncate), (0, insert), (0, truncate), (1, truncate), (1, truncate)] {
        push(&mut branches[branch], "t", op, 1);
    }
    let inserts = Vec::from_iter(woven(&branches).iter().map(|it| matches!(it, Change::Insert { .. })));
    assert_eq!(inserts, [false, true, false]);
}

#[test]
fn the_commands_of_consumers_are_read_and_others_refused() {
    for (text, wanted) in [
        ("identify_system;", "Identify"),
        ("SELECT 1", "None"),
        (
            "CREATE_REPLICATION_SLOT \"a\"  LOGICAL pgoutput",
            "false, snapshot: Export",
        ),
        (
            "CREATE_REPLICATION_SLOT a TEMPORARY LOGICAL \"pgoutput\" USE_SNAPSHOT",
            "true, snapshot: Use",
        ),
        (
            "CREATE_REPLICATION_SLOT a LOGICAL pgoutput (FAILOVER, SNAPSHOT 'nothing')",
            "Nothing",
        ),
        (
            "CREATE_REPLICATION_SLOT a LOGICAL pgoutput (TWO_PHASE)",
            "the option two_phase",
        ),
        ("CREATE_REPLICATION_SLOT a LOGICAL wal2json", "the plugin wal2json"),
        ("CREATE_REPLICATION_SLOT \"A b\" LOGICAL pgoutput", "Syntax"),
        ("DROP_REPLICATION_SLOT a WAIT", "waits: true"),
        ("START_REPLICATION 0/0 TIMELINE 1", "physical"),
        ("BASE_BACKUP (LABEL 'x')", "BASE_BACKUP"),
        ("START_REPLICATION SLOT a LOGICAL 0/0", "publication_names"),
        (
            "START_REPLICATION SLOT a LOGICAL 0/0 (binary 'true', publication_names 'p')",
            "the option binary",
        ),
        (
            "START_REPLICATION SLOT a LOGICAL 0/0 (origin 'none', publication_names 'p')",
            "the option origin",
        ),
        (
            "START_REPLICATION SLOT \"a\" LOGICAL 1/A (proto_version '4', streaming 'parallel', \"messages\" 'true', \
             publication_names '\"It''s\", Two')",
            "1/A), publications: [\"It's\", \"two\"], messages: true",
        ),
    ] {
        let read = format!("{:?}", Command::parse(text))
            .replace("Lsn(", "")
            .replace("1/A,", "1/A),");
        assert!(read.contains(wanted), "{text}: {read}");
    }
}

#[test]
fn each_change_has_its_position_and_an_empty_transaction_is_left_out() {
    let table = |name: &str, partitions| {
        let id = Attribute {
            at: 0,
            type_oid: 20_000,
            modifier: 14,
            type_name: Some(("public".to_owned(), "code".to_owned())),
        };
        Arc::new(Table {
            relation: relation(name),
            name: ("public".to_owned(), name.to_owned()),
            partitions,
            columns: vec![id],
        })
    };
    let (whole, part, mut set, mut encoder) = (table("t", 1), table("p", 2), ChangeSet::new(), Encoder::default());
    push(&mut set, "t", OpCode::Insert, b'a');
    push(&mut set, "t", OpCode::Truncate, 0);
    encoder.begin(Span::after(Lsn(0x10), 1), PgTimestamp(7));
    encoder.skip();
    encoder.commit();
    encoder.begin(Span::after(Lsn(0x20), 5), PgTimestamp(7));
    encoder.skip();
    encoder.change(&whole, &set.get(0));
    encoder.change(&whole, &set.get(1));
    encoder.change(&part, &set.get(1));
    encoder.message(b"outbox", b"hello");
    encoder.commit();
    let (mut rest, mut read) = (&encoder.out[..], Vec::new());
    while let [b'd', a, b, c, d, ..] = *rest {
        let frame;
        (frame, rest) = rest.split_at(1 + u32::from_be_bytes([a, b, c, d]) as usize);
        let message = decode(&frame[30..], InStream::No).unwrap();
        if let Message::Commit(commit) = &message {
            assert_eq!(commit.end_lsn, Lsn(0x27));
        }
        read.push(format!("{}{:x}", frame[30] as char, frame[13]));
    }
    assert_eq!(read.join(" "), "B21 Y0 R0 I22 T24 M25 C27");
}

/// The golden bytes of round 1.
#[test]
fn a_stored_round_stays_readable() {
    let origin = "b1:7".parse().unwrap();
    let joint = Step::Joint {
        branches: vec![(0, Lsn(9))],
        changes: 3,
        published: Some(2),
    };
    let (first, last) = (Lsn(4), Lsn(5));
    let round = Round {
        first: Lsn(100),
        end: Lsn(111),
        published: 1,
        logs: vec![("b".parse().unwrap(), origin)],
        steps: vec![Step::Run { log: 0, first, last }, joint],
        reach: Reach {
            until: [(origin, Lsn(5))].into_iter().collect(),
            ahead: vec![TxnId { origin, lsn: Lsn(9) }],
            given: vec![Id(-1)],
            published: 2,
        },
    };
    let stored = b"do\x01\x01\x01b\x02b1\x07\x02\0\0\x04\x05\x01\x01\0\x09\x03\x01\x02\x01\x02b1\x07\x05\x01\x02b1\x07\x09\x01\x01\x02";
    assert_eq!(postcard::from_bytes::<Round>(stored), Ok(round));
}
