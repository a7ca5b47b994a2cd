use super::{assert_finds, call};
use crate::checks::Outcome::{Committed, Failed, Unknown};
use crate::checks::bank::{self, Entry};
use crate::checks::documents::{self, Row, Update};
use crate::checks::ending::{self, Ending};
use crate::checks::families::{self, Removal};
use crate::checks::receipts::{self, Receipt};
use crate::checks::{Kind, Outcome, Token};

fn receipt(token: Token, outcome: Outcome, answer: Option<i64>) -> Receipt {
    let call = call(token, outcome);
    Receipt { call, answer }
}

#[test]
fn an_answer_that_differs_from_the_stored_row_is_found() {
    let honest = || {
        let told = vec![
            receipt(1, Committed, Some(10)),
            receipt(2, Committed, None),
            receipt(3, Failed, None),
            receipt(4, Unknown, None),
            receipt(5, Unknown, None),
        ];
        (told, vec![(1, 10), (4, 40)])
    };
    assert_finds(
        honest,
        |(told, stored)| receipts::check(told, stored),
        &[
            (&[Kind::Lost], |(_, stored)| stored.clear()),
            (&[Kind::Doubled], |(_, stored)| stored.push((4, 41))),
            (&[Kind::Aborted], |(_, stored)| stored.push((3, 30))),
            (&[Kind::Invented], |(_, stored)| stored.push((9, 90))),
            (&[Kind::WrongAnswer], |(_, stored)| stored[0].1 = 11),
            (&[Kind::WrongAnswer], |(_, stored)| stored.push((2, 20))),
            (&[Kind::TwoOwners], |(told, stored)| {
                told[1].answer = Some(10);
                stored.push((2, 10));
            }),
        ],
    );
}

#[test]
fn money_that_appears_or_moves_without_an_entry_is_found() {
    let honest = || {
        let history = bank::History {
            transfers: vec![call(1, Committed), call(2, Failed)],
            totals: vec![(call(3, Committed), 30)],
        };
        (
            history,
            vec![Entry {
                token: 1,
                from: 0,
                to: 1,
                amount: 3,
            }],
            [7, 23],
        )
    };
    assert_finds(
        honest,
        |(history, ledger, closing)| bank::check(history, &[10, 20], ledger, closing),
        &[
            (&[Kind::WrongTotal], |(history, ..)| history.totals[0].1 = 27),
            (&[Kind::WrongBalance], |(.., closing)| *closing = [4, 26]),
            (&[Kind::Lost, Kind::WrongBalance], |(_, ledger, _)| ledger.clear()),
            (&[Kind::Doubled], |(_, ledger, closing)| {
                ledger.push(ledger[0]);
                *closing = [4, 26];
            }),
        ],
    );
}

#[test]
fn orphans_and_families_that_come_back_or_go_are_found() {
    let honest = || {
        let removal = |call, family, rows| Removal { call, family, rows };
        let history = families::History {
            creations: (1..=3)
                .map(|token| receipt(token, Committed, Some(token * 10)))
                .collect(),
            removals: vec![
                removal(call(4, Committed), 2, Some(1)),
                removal(call(5, Unknown), 3, None),
            ],
            orphans: vec![(call(6, Committed), 0)],
        };
        (history, vec![(1, 10)], vec![(1, 10); families::CHILDREN])
    };
    assert_finds(
        honest,
        |(history, parents, children)| families::check(history, parents, children),
        &[
            (&[Kind::Orphan], |(.., children)| children.push((2, 20))),
            (&[Kind::Orphan], |(history, ..)| history.orphans[0].1 = 1),
            (&[Kind::Partial], |(.., children)| children.truncate(1)),
            (&[Kind::Doubled], |(.., children)| children.push((1, 10))),
            (&[Kind::WrongAnswer], |(history, ..)| {
                history.creations[0].answer = Some(11)
            }),
            (&[Kind::Lost], |(history, ..)| history.removals[1].call.outcome = Failed),
            (&[Kind::Lost], |(history, ..)| history.removals[0].rows = Some(0)),
            (&[Kind::Lost], |(_, parents, children)| {
                parents.push((2, 20));
                children.extend([(2, 20); families::CHILDREN]);
            }),
        ],
    );
}

#[test]
fn a_document_with_a_wrong_body_or_count_is_found() {
    let honest = || {
        let update = |token, outcome, counts: &[i64]| Update {
            call: call(token, outcome),
            document: 0,
            writes_body: true,
            counts: counts.to_vec(),
        };
        let updates = vec![
            update(1, Committed, &[1]),
            update(2, Committed, &[2]),
            update(3, Failed, &[]),
            update(4, Unknown, &[]),
        ];
        (
            updates,
            vec![Row {
                document: 0,
                count: 2,
                author: 2,
                digest: 7,
                digest_wanted: 7,
            }],
        )
    };
    assert_finds(
        honest,
        |(updates, rows)| documents::check(1, updates, rows),
        &[
            (&[Kind::Lost], |(_, rows)| rows.clear()),
            (&[Kind::Doubled], |(_, rows)| rows.push(rows[0])),
            (&[Kind::WrongValue], |(_, rows)| rows[0].digest = 8),
            (&[Kind::WrongValue], |(_, rows)| rows[0].author = 1),
            (&[Kind::WrongValue], |(_, rows)| rows[0].author = 3),
            (&[Kind::WrongCount], |(_, rows)| rows[0].count = 1),
            (&[Kind::WrongCount], |(_, rows)| rows[0].count = 4),
            (&[Kind::WrongCount], |(updates, _)| updates[0].counts = vec![2]),
            (&[Kind::WrongCount], |(updates, _)| updates[0].counts.clear()),
            (&[], |(_, rows)| (rows[0].count, rows[0].author) = (3, 4)),
        ],
    );
}

#[test]
fn a_cluster_that_ends_unwell_is_found() {
    let honest = || Ending {
        digests: [("t".to_owned(), vec!["a".to_owned(); 3])].into(),
        conflicts: [("t on n1".to_owned(), 0)].into(),
        ..Ending::default()
    };
    assert_finds(
        honest,
        ending::check,
        &[
            (&[Kind::Stuck], |it| it.stuck = Some("no writer".to_owned())),
            (&[Kind::Ended], |it| it.ended.push("n2".to_owned())),
            (&[Kind::Differs], |it| {
                it.digests.get_mut("t").unwrap()[2] = "b".to_owned()
            }),
            (&[Kind::Differs], |it| it.complaints.push("equal: no".to_owned())),
            (&[Kind::Refused], |it| {
                it.errors.extend(["40001".to_owned(), "42501 no".to_owned()])
            }),
            (&[Kind::Conflict], |it| it.conflicts.extend([("t on n2".to_owned(), 1)])),
        ],
    );
}
