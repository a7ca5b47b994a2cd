//! Plays the transcripts in `tests`. Each paragraph is a session on three scripted cells: what happens to it, and indented below, what
//! goes to each cell and to the client. A line for a cell is one round trip. Those that run no statement are left out.
//!
//! `a` is sharded by `k`, and `r` is a reference table. The key 1 is in `main`, 2 in `b`, and 3 in `c`.

mod script;
mod server;
mod session;

use session::Session;

fn play(transcripts: &str) {
    let mut differing = Vec::new();
    for wanted in transcripts.trim_end().split("\n\n") {
        let (mut session, mut lines) = (Session::new(), Vec::new());
        for event in wanted.lines().filter(|line| !line.starts_with(' ')) {
            lines.push(event.to_owned());
            lines.extend(session.play(event).into_iter().map(|line| format!("  {line}")));
        }
        assert_eq!(
            Vec::from_iter(session.leftovers()),
            [""; 0],
            "after\n{}",
            lines.join("\n")
        );
        differing.extend(Some(lines.join("\n")).filter(|played| played != wanted));
    }
    assert!(differing.is_empty(), "it has played:\n\n{}\n", differing.join("\n\n"));
}

#[test]
fn a_statement_for_one_cell_goes_there() {
    play(include_str!("tests/one_cell.txt"));
}

#[test]
fn a_near_cell_runs_only_what_has_the_same_answer_in_each() {
    play(include_str!("tests/near.txt"));
}

#[test]
fn a_distributed_transaction_commits_everywhere_or_nowhere() {
    play(include_str!("tests/commits.txt"));
}

#[test]
fn a_statement_for_several_cells_is_divided() {
    play(include_str!("tests/several_cells.txt"));
}

#[test]
fn a_short_query_needs_no_transaction_while_all_is_as_usual() {
    play(include_str!("tests/short_queries.txt"));
}

#[test]
fn all_cells_follow_a_change_of_main() {
    play(include_str!("tests/broadcasts.txt"));
}

/// No statement and no round trip comes back unseen. A change that saves some records that here.
#[test]
fn each_kind_of_work_costs_what_its_file_says() {
    play(include_str!("tests/costs.txt"));
}
