use std::collections::BTreeMap;

use synapse_engine_identity::ColumnId;

use super::*;
use crate::Path;
use crate::bench::{Bench, block, value};

/// The questions of n1 for row 2 after these changes of n2, and the end. Each node gives one reply to all its questions.
fn search(changes: &[&str], origin: Reply, in_doubt: Reply, third: Reply) -> String {
    let mut bench = Bench::new();
    bench.plan(Path::Set, &[changes]);
    let moved = changes[0].starts_with("move").then(|| block(&[changes]).stamp(0).txn);
    let (nodes, row) = (["n1", "n2", "n3"].map(|name| name.parse().unwrap()), bench.row("2"));
    let (mut search, mut asked) = (Search::new(&mut bench.kernel, &nodes, row, moved), Vec::new());
    let replies: BTreeMap<_, _> = nodes.into_iter().zip([Reply::No, origin, third]).collect();
    while let Next::Ask(node, question) = search.next() {
        asked.push(match question {
            Question::Row | Question::RowAfter(_) => format!("{node} new"),
            Question::RowBefore(_) => format!("{node} old"),
            Question::InDoubt => format!("{node} doubt"),
        });
        search.reply(match question {
            Question::InDoubt => in_doubt,
            Question::Row | Question::RowAfter(_) | Question::RowBefore(_) => replies[&node],
        });
    }
    format!("{}: {:?}", asked.join(", "), search.next())
}

#[test]
fn other_nodes_are_asked_for_an_updated_row_only_if_its_node_cannot_tell() {
    use Reply::{No, Silent, Yes};
    let search = |origin, in_doubt| search(&["update t 2 x ~"], origin, in_doubt, No);
    assert_eq!(search(No, No), "n2 new, n2 doubt: Gone");
    assert_eq!(search(No, Yes), "n2 new, n2 doubt, n1 old, n3 old, n3 new: Lost");
    assert_eq!(search(Silent, No), "n2 new, n1 old, n3 old, n3 new: Unanswered");
}

#[test]
fn a_moved_row_is_sought_under_its_old_key_unless_its_node_knows_that_it_is_deleted() {
    use Reply::{No, Silent, Yes};
    for (origin, in_doubt, third, expected) in [
        (No, No, No, "n2 new, n1 old, n2 doubt, n3 new: Gone"),
        (No, No, Silent, "n2 new, n1 old, n2 doubt, n3 new: Unanswered"),
        (Silent, No, No, "n2 new, n1 old, n3 old, n3 new: Unanswered"),
        (No, Yes, No, "n2 new, n1 old, n2 doubt, n1 old, n3 old, n3 new: Lost"),
        (
            No,
            Yes,
            Silent,
            "n2 new, n1 old, n2 doubt, n1 old, n3 old, n3 new: Unanswered",
        ),
        (
            No,
            Silent,
            No,
            "n2 new, n1 old, n2 doubt, n1 old, n3 old, n3 new: Unanswered",
        ),
    ] {
        assert_eq!(search(&["move t 1 2 x ~"], origin, in_doubt, third), expected);
    }
}

#[test]
fn a_row_is_followed_to_its_first_key_and_keeps_what_the_transaction_wrote() {
    let block = block(&[&[
        "update t 1 x ~",
        "move t 1 2 ~ ~",
        "insert t 1 y z",
        "move t 2 3 ~ ~",
        "move t 1 2 ~ ~",
        "move t 4 5 - ~",
        "delete t 5",
    ]]);
    let (bench, mut key_changes) = (Bench::new(), KeyChanges::default());
    for change in block.changes_of(0) {
        key_changes.take(&bench, change).unwrap();
    }
    let (columns, text) = ([ColumnId(1), ColumnId(2)], |word: &str| Some(word.as_bytes().to_vec()));
    let moved_twice = key_changes.before(bench.row("3")).unwrap();
    assert_eq!((moved_twice.row, moved_twice.key[0]), (bench.row("1"), value("1")));
    assert_eq!(moved_twice.untouched(&columns), [ColumnId(2)]);
    assert_eq!(moved_twice.after(&columns, vec![text("old")]), [text("x"), text("old")]);
    let inserted = key_changes.before(bench.row("2")).unwrap();
    assert_eq!(inserted.untouched(&columns), []);
    assert_eq!(inserted.after(&columns, Vec::new()), [text("y"), text("z")]);
    for key in ["1", "4", "5"] {
        assert_eq!(key_changes.before(bench.row(key)), None);
    }
}
