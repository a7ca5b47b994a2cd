use super::{Counts, Event, Law, Mutant, Setup, run};

const SEEDS: u64 = 2_000;
/// Seeds that show the rarest flaws. They only shorten the search: a change of the world may make them ordinary ones.
const RARE: [u64; 2] = [18_108, 33_571];

/// Some seed breaks this law with the flaw, and none without it.
fn find(flawed: Setup, law: Law, mut seeds: impl Iterator<Item = u64>) {
    let breaks = |seed: &u64| run(*seed, flawed).is_err_and(|it| it.0.contains(&law));
    let seed = seeds
        .find(breaks)
        .unwrap_or_else(|| panic!("{flawed:?} does not break: {law}"));
    println!("seed {seed:>5}: {flawed:?}");
    assert_eq!(
        run(seed, Setup::default()).err(),
        None,
        "seed {seed} fails without {flawed:?} too"
    );
}

fn find_each(mutants: &[(Mutant, Law)]) {
    for &(mutant, law) in mutants {
        let mutant = Some(mutant);
        find(
            Setup {
                mutant,
                ..Setup::default()
            },
            law,
            RARE.into_iter().chain(0..20 * SEEDS),
        );
    }
}

#[test]
fn every_law_holds_while_cells_do_all_at_once() {
    let mut all = Counts::default();
    for seed in 0..SEEDS {
        all += run(seed, Setup::default()).unwrap_or_else(|laws| panic!("seed {seed} breaks: {laws}"));
    }
    let common = [
        Event::Committed,
        Event::SchemaChanged,
        Event::ReferenceWritten,
        Event::Redone,
        Event::Void,
        Event::Moved,
        Event::Undone,
        Event::MoveMetPart,
        Event::Borrowed,
        Event::SpareUsed,
        Event::SpareReturned,
        Event::DrawnForOther,
        Event::ExplicitId,
        Event::Failover,
        Event::Replaced,
        Event::Point,
        Event::Cut,
        Event::CommittedAtCut,
        Event::Ordered,
        Event::Short,
        Event::Rejected,
        Event::FedTogether,
    ];
    assert!(common.iter().all(|it| all.of(*it) > SEEDS / 4), "{all}");
    let rare = [
        Event::Duplicate,
        Event::Departed,
        Event::LookupMissed,
        Event::Late,
        Event::VoidCarrier,
        Event::Deadlock,
    ];
    assert!(rare.iter().all(|it| all.of(*it) > SEEDS / 50), "{all}");
    assert!(!all.starves_reads(), "{all}");
}

/// A decision waits for the applier, and that for a client's lock on a row that was written on a peer's own port.
#[test]
fn a_late_row_is_an_edge_of_the_deadlock_graph_too() {
    for seed in [2_004_360, 2_021_756, 2_188_133] {
        assert_eq!(run(seed, Setup::default()).err(), None, "seed {seed}");
    }
}

#[test]
fn a_seed_determines_its_run() {
    assert_eq!(run(7, Setup::default()), run(7, Setup::default()));
}

#[test]
fn each_promise_in_a_commit_is_needed() {
    find_each(&[
        (Mutant::PreparedWithoutQuorum, Law::AllOrNothing),
        (Mutant::SecondPhaseEarly, Law::AllOrNothing),
        (Mutant::GateOpensFirst, Law::ToldIsSeen),
        (Mutant::LateCommitStands, Law::AllOrNothing),
        (Mutant::OldWriterCommits, Law::AllOrNothing),
        (Mutant::LastTermOnly, Law::AllOrNothing),
        (Mutant::AnyWriterAnswers, Law::AllOrNothing),
        (Mutant::DeciderStillOpen, Law::AllOrNothing),
        (Mutant::UncertainRowAnswers, Law::AllOrNothing),
        (Mutant::LostAnswerIsAbort, Law::AllOrNothing),
        (Mutant::EndpointAsksForRow, Law::OutcomeIsTrue),
        (Mutant::UnknownIsAbort, Law::OutcomeIsTrue),
        (Mutant::ToldBeforeFinished, Law::ToldIsSeen),
        (Mutant::ForgottenBeforeCertain, Law::AllOrNothing),
        (Mutant::ForgottenOnOldWord, Law::AllOrNothing),
        (Mutant::DeadlocksUnseen, Law::WaitsEnd),
        (Mutant::LockLostWithBranch, Law::NothingIsLost),
        (Mutant::LockFreedBeforePart, Law::NothingIsLost),
    ]);
}

#[test]
fn each_promise_in_a_schema_change_is_needed() {
    find_each(&[
        (Mutant::CommittedBeforeCarrier, Law::OneSchema),
        (Mutant::RolledBackInDoubt, Law::OneSchema),
        (Mutant::RolledBackWithCarrier, Law::OneSchema),
        (Mutant::AskedAfterTerm, Law::AllOrNothing),
        (Mutant::LateRowsConflict, Law::NothingIsLost),
        (Mutant::LateCommitDenied, Law::AllOrNothing),
        (Mutant::PartNotAdmitted, Law::MajorityGoesOn),
        (Mutant::RedoWaitsForMove, Law::MajorityGoesOn),
        (Mutant::LateCommitDeadlocks, Law::WaitsEnd),
        (Mutant::DecisionNeedsEveryNode, Law::MajorityGoesOn),
        (Mutant::FenceOutlivesTerm, Law::FenceEndsWithTerm),
        (Mutant::OwnServerOnly, Law::AllOrNothing),
        (Mutant::LateCommitNotAwaited, Law::AllOrNothing),
        (Mutant::RedoneWithoutTurn, Law::AllOrNothing),
        (Mutant::OutboxLeft, Law::OneSchema),
    ]);
}

#[test]
fn each_promise_in_a_move_is_needed() {
    find_each(&[
        (Mutant::TakenOnVoid, Law::OneOwner),
        (Mutant::UndoneAfterGiving, Law::OneOwner),
        (Mutant::NotDrained, Law::NothingIsLost),
        (Mutant::PeerNotDrained, Law::NothingIsLost),
        (Mutant::PartsNotDrained, Law::NothingIsLost),
        (Mutant::MovedBeforeParts, Law::NothingIsLost),
        (Mutant::HalfMeetsMovedHalf, Law::WholeOrNotAtAll),
        (Mutant::OldSnapshotWrites, Law::NothingIsLost),
        (Mutant::GivenEarly, Law::NothingIsLost),
        (Mutant::StepOfAnotherMove, Law::OneOwner),
        (Mutant::WrittenAfterUndo, Law::NothingIsLost),
        (Mutant::NotVerified, Law::NothingIsLost),
        (Mutant::GivenUpAlone, Law::LastCopyStays),
        (Mutant::DeletedBeforeTaken, Law::LastCopyStays),
        (Mutant::ReadersNotAwaited, Law::ReadersRowsStay),
        (Mutant::ChangedUnderMove, Law::OneSchema),
        (Mutant::OwnCellAsked, Law::IdsNeverMeet),
    ]);
}

#[test]
fn each_promise_in_a_restore_to_a_moment_is_needed() {
    find_each(&[
        (Mutant::ArchivesTakenWhole, Law::WholeAtAnyMoment),
        (Mutant::DecidedRolledBack, Law::WholeAtAnyMoment),
        (Mutant::DroppedUnseen, Law::WholeAtAnyMoment),
        (Mutant::MoveUnseen, Law::WholeAtAnyMoment),
        (Mutant::UnlockedBeforeDropped, Law::WholeAtAnyMoment),
    ]);
}

#[test]
fn each_promise_in_a_point_and_a_read_is_needed() {
    find_each(&[
        (Mutant::MarkedWithoutPart, Law::WholeAtThePoint),
        (Mutant::AnyPartsAwaited, Law::WholeAtThePoint),
        (Mutant::DecidedWhileHeld, Law::WholeAtThePoint),
        (Mutant::MovedWhileHeld, Law::WholeAtThePoint),
        (Mutant::LapseUnseen, Law::WholeAtThePoint),
        (Mutant::ReleasedWithoutQuorum, Law::WholeAtThePoint),
        (Mutant::FinalPartAtPoint, Law::WholeAtThePoint),
        (Mutant::NoDigest, Law::WholeOrNotAtAll),
        (Mutant::CountForDigest, Law::WholeOrNotAtAll),
        (Mutant::NoSecondSnapshot, Law::WholeOrNotAtAll),
        (Mutant::NoSecondSnapshot, Law::EachShardOnce),
        (Mutant::RedoNotesNothing, Law::WholeOrNotAtAll),
        (Mutant::RedoNotesNothing, Law::ReadsAgreeAgain),
        (Mutant::SweepDropsDigest, Law::ReadsAgreeAgain),
        (Mutant::ForgetDropsDigest, Law::ReadsAgreeAgain),
        (Mutant::OverlapAccepted, Law::EachShardOnce),
        (Mutant::GapAccepted, Law::EachShardOnce),
        (Mutant::MoveNotesNothing, Law::WholeOrNotAtAll),
        (Mutant::EmptyCellUnasked, Law::WholeOrNotAtAll),
        (Mutant::OrderUnproven, Law::InOrder),
        (Mutant::MarkedLate, Law::InOrder),
    ]);
}

#[test]
fn each_promise_in_a_search_for_unique_values_is_needed() {
    find_each(&[
        (Mutant::SearchedBeforeClaim, Law::OneRowForValue),
        (Mutant::ClaimNotAwaited, Law::OneRowForValue),
        (Mutant::MovedShardUnsearched, Law::OneRowForValue),
    ]);
}

#[test]
fn each_promise_in_a_lookup_and_a_departure_is_needed() {
    find_each(&[
        (Mutant::MissingRowBelieved, Law::WriteFindsRow),
        (Mutant::LookupUnguarded, Law::WriteFindsRow),
        (Mutant::LookupWaitsForLeavingRow, Law::WriteFindsRow),
        (Mutant::SpreadWaitsForLeavingRow, Law::WriteFindsRow),
        (Mutant::SecondPhaseEarly, Law::OneKeyForRow),
    ]);
}

#[test]
fn each_promise_in_a_loan_is_needed() {
    find_each(&[
        (Mutant::LentUnreserved, Law::NoIdTwice),
        (Mutant::SparesUnreserved, Law::NoIdTwice),
        (Mutant::SilenceIsUnused, Law::NoIdTwice),
        (Mutant::OverrunStands, Law::NoIdTwice),
        (Mutant::SpareUsedEarly, Law::NoIdTwice),
        (Mutant::ReturnedWithoutQuorum, Law::NoIdTwice),
        (Mutant::PassedSpareKept, Law::IdsAscend),
        (Mutant::SpareUnreported, Law::IdsAscend),
        (Mutant::BlockOutlivesMove, Law::IdsAscend),
        (Mutant::DrawnBeforeReport, Law::IdsAscend),
        (Mutant::DrawnFromOldBlock, Law::IdsAscend),
        (Mutant::SpareGivenAway, Law::IdsAscend),
        (Mutant::GivenIdUnpassed, Law::IdsAscend),
    ]);
}

#[test]
fn a_consumer_gets_every_commit_in_more_seeds() {
    for seed in (SEEDS..20 * SEEDS).filter(|seed| seed % 9 == 4) {
        assert_eq!(run(seed, Setup::default()).err(), None, "seed {seed}");
    }
}

#[test]
fn each_promise_in_the_feed_is_needed() {
    for (mutant, law) in [
        (Mutant::SentBeforeStored, Law::OneNumbering),
        (Mutant::UncertainCommitSent, Law::FeedIsWhole),
        (Mutant::VoidCommitSent, Law::FeedIsWhole),
        (Mutant::TakenBeforeGiven, Law::FeedKeepsOrder),
        (Mutant::MoveSent, Law::FeedKeepsOrder),
        (Mutant::OpenBranchUnseen, Law::FeedIsWhole),
        (Mutant::BranchOvertakes, Law::FeedKeepsOrder),
        (Mutant::RedoOvertakes, Law::FeedKeepsOrder),
    ] {
        // Only these seeds have a consumer.
        let (mutant, seeds) = (Some(mutant), (4..20 * SEEDS).step_by(9));
        find(Setup { mutant, trace: false }, law, seeds);
    }
}

#[test]
fn each_promise_for_an_explicit_id_is_needed() {
    let mutants = [
        Mutant::GeneratorNotAwaited,
        Mutant::BlockKeepsId,
        Mutant::SpareKeepsId,
        Mutant::SkipOutrun,
        Mutant::SkipsUnreserved,
        Mutant::SearchedOnce,
        Mutant::OwnCellSettledEarly,
    ];
    for mutant in mutants.map(Some) {
        // Only these seeds have such clients.
        let seeds = (6..20 * SEEDS).step_by(8);
        find(Setup { mutant, trace: false }, Law::OneRowForValue, seeds);
    }
}
