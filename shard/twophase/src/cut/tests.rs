use synapse_engine_identity::CellName;

use super::Note::{Committed, Decided, Dropped, Moved, Stored};
use super::{Cut, Logs, Note};
use crate::Id;

const MAIN: CellName = CellName::MAIN;

fn b() -> CellName {
    "b".parse().unwrap()
}

fn logs(main: &[Note], of_b: &[Note]) -> Logs {
    let log = |notes: &[Note]| (0..).zip(notes.iter().copied()).collect();
    [(MAIN, log(main)), (b(), log(of_b))].into()
}

/// Where `main` and `b` stop, and what `b` commits.
fn cut(main: &[Note], of_b: &[Note]) -> ([Option<u64>; 2], Vec<Id>) {
    let cut = Cut::of(&logs(main, of_b));
    let stops = [MAIN, b()].map(|cell| cut.stops.get(&cell).map(|it| it.position));
    (stops, cut.commits[&b()].clone())
}

#[test]
fn a_decided_branch_is_committed_from_its_stored_rows() {
    let (one, two) = (Id(1), Id(2));
    assert_eq!(
        cut(&[Decided(one, b())], &[Stored(one), Stored(two)]),
        ([None, None], vec![one])
    );
}

#[test]
fn a_commit_that_is_left_out_takes_those_behind_it_along_in_both_cells() {
    let (one, two) = (Id(1), Id(2));
    assert_eq!(
        cut(
            &[Decided(one, b()), Decided(two, b())],
            &[Stored(two), Committed(two, MAIN), Dropped(two)]
        ),
        ([Some(0), Some(1)], vec![])
    );
}

#[test]
fn a_void_decision_is_left_out() {
    assert_eq!(
        cut(&[Decided(Id(1), b())], &[Stored(Id(1)), Dropped(Id(1))]),
        ([Some(0), None], vec![])
    );
}

#[test]
fn shards_move_in_both_cells_or_in_none() {
    assert_eq!(cut(&[Moved(Id(1), b())], &[]).0, [Some(0), None]);
    assert_eq!(cut(&[], &[Moved(Id(1), MAIN)]).0, [None, Some(0)]);
    assert_eq!(cut(&[Moved(Id(1), b())], &[Moved(Id(1), MAIN)]).0, [None, None]);
}

#[test]
fn a_cell_that_comes_back_alone_commits_what_it_can_and_names_the_rest() {
    let (one, two) = (Id(1), Id(2));
    let (commits, halves) = Cut::alone(&logs(&[Decided(two, b()), Decided(one, b())], &[Stored(one)]), b());
    assert_eq!(commits, [one]);
    assert_eq!(Vec::from_iter(halves.iter().map(|it| it.note)), [Decided(two, b())]);
}
