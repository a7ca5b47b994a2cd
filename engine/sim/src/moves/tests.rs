use super::{Counts, Law, Mutant, run};

const SEEDS: u64 = 2_000;

#[test]
fn every_law_holds_while_shards_move() {
    let mut all = Counts::default();
    for seed in 0..SEEDS {
        all += run(seed, None).unwrap_or_else(|law| panic!("seed {seed} breaks: {law}"));
    }
    assert!(
        [all.moved, all.undone, all.failovers, all.writes]
            .iter()
            .all(|it| *it as u64 > SEEDS),
        "{all:?}"
    );
    assert!(!all.starves_reads() && all.rejected as u64 > SEEDS, "{all:?}");
}

#[test]
fn a_seed_determines_its_moves() {
    assert_eq!(run(7, None), run(7, None));
}

#[test]
fn each_promise_of_a_host_is_needed() {
    for (mutant, law) in [
        (Mutant::TakenOnVoid, Law::OneOwner),
        (Mutant::UndoneAfterGiving, Law::OneOwner),
        (Mutant::NotDrained, Law::NothingIsLeftBehind),
        (Mutant::PeerNotDrained, Law::NothingIsLeftBehind),
        (Mutant::OldSnapshotWrites, Law::NothingIsLeftBehind),
        (Mutant::GivenEarly, Law::NothingIsLeftBehind),
        (Mutant::StepOfAnotherMove, Law::OneOwner),
        (Mutant::WrittenAfterUndo, Law::NothingIsLeftBehind),
        (Mutant::NotVerified, Law::NothingIsLeftBehind),
        (Mutant::GivenUpAlone, Law::LastCopyStays),
        (Mutant::DeletedBeforeTaken, Law::LastCopyStays),
        (Mutant::ReadersNotAwaited, Law::ReadersRowsStay),
        (Mutant::ChangedUnderMove, Law::OneSchema),
        (Mutant::OwnCellAsked, Law::IdsNeverMeet),
        (Mutant::OverlapAccepted, Law::EachShardOnce),
        (Mutant::GapAccepted, Law::EachShardOnce),
        (Mutant::NoSecondSnapshot, Law::EachShardOnce),
        (Mutant::TransferNotesNothing, Law::WholeOrNotAtAll),
        (Mutant::EmptyCellUnasked, Law::WholeOrNotAtAll),
        (Mutant::MoveNotesNothing, Law::WholeOrNotAtAll),
    ] {
        let seed = (0..10 * SEEDS).find(|seed| run(*seed, Some(mutant)) == Err(law));
        let seed = seed.unwrap_or_else(|| panic!("{mutant:?} does not break: {law}"));
        assert!(run(seed, None).is_ok(), "seed {seed} fails without {mutant:?} too");
    }
}
