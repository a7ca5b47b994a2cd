use synapse_wal_types::Lsn;

use super::{TurnCommit, TurnRecord};
use crate::terms::Terms;

/// Version 0.3.0 writes this.
const GOLDEN: &str = r#"{"holder":{"node":"n1","incarnation":1},"xid":740,"epoch":3,"commit":{"tables":["public.t"],"after":16,"last":64}}"#;

fn record(commit: Option<Option<Lsn>>) -> TurnRecord {
    let commit = commit.map(|last| TurnCommit {
        tables: vec!["public.t".to_owned()],
        after: Lsn(16),
        last,
    });
    TurnRecord {
        holder: "n1:1".parse().unwrap(),
        xid: 740,
        epoch: 3,
        commit,
    }
}

#[test]
fn a_turn_ends_with_its_term_unless_it_has_asked_to_commit() {
    let (open, asked, ended) = (record(None), record(Some(None)), record(Some(Some(Lsn(64)))));
    let mut terms = Terms::default();
    terms.begin(3, open.holder, Lsn::ZERO);
    assert!(open.may_commit(&terms));
    assert_eq!([&open, &asked, &ended].map(|it| it.end(&terms)), [None; 3]);
    // Also a later term of the same node.
    terms.begin(4, open.holder, Lsn(32));
    assert!(!open.may_commit(&terms));
    let ends = [Some(Lsn(32)), None, Some(Lsn(64))];
    assert_eq!([&open, &asked, &ended].map(|it| it.end(&terms)), ends);
}

#[test]
fn a_record_keeps_its_text() {
    let record = record(Some(Some(Lsn(64))));
    assert_eq!(record.text(), GOLDEN);
    assert_eq!(serde_json::from_str::<TurnRecord>(GOLDEN).unwrap(), record);
}
