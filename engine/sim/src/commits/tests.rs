use super::{Counts, Law, Mutant, run};

const SEEDS: u64 = 300;

#[test]
fn every_law_holds_while_transactions_commit_in_several_cells() {
    let mut all = Counts::default();
    for seed in 0..SEEDS {
        all += run(seed, None).unwrap_or_else(|law| panic!("seed {seed} breaks: {law}"));
    }
    let least = all
        .committed
        .min(all.aborted)
        .min(all.rewritten)
        .min(all.failovers)
        .min(all.points);
    assert!(least as u64 > SEEDS && all.late as u64 > SEEDS / 10, "{all:?}");
    assert!(!all.starves_reads() && all.rejected as u64 > SEEDS, "{all:?}");
}

#[test]
fn each_promise_of_an_endpoint_and_a_writer_is_needed() {
    for (mutant, law) in [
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
        (Mutant::OwnServerOnly, Law::AllOrNothing),
        (Mutant::LateCommitNotAwaited, Law::AllOrNothing),
        (Mutant::RedoneWithoutTurn, Law::AllOrNothing),
        (Mutant::OutboxLeft, Law::OneSchema),
        (Mutant::MarkedWithoutPart, Law::WholeAtThePoint),
        (Mutant::AnyPartsAwaited, Law::WholeAtThePoint),
        (Mutant::DecidedWhileHeld, Law::WholeAtThePoint),
        (Mutant::LapseUnseen, Law::WholeAtThePoint),
        (Mutant::ReleasedWithoutQuorum, Law::WholeAtThePoint),
        (Mutant::FinalPartAtPoint, Law::WholeAtThePoint),
        (Mutant::NoDigest, Law::WholeOrNotAtAll),
        (Mutant::CountForDigest, Law::WholeOrNotAtAll),
        (Mutant::NoSecondSnapshot, Law::WholeOrNotAtAll),
        (Mutant::RedoNotesNothing, Law::WholeOrNotAtAll),
        (Mutant::RedoNotesNothing, Law::ReadsAgreeAgain),
        (Mutant::SweepDropsDigest, Law::ReadsAgreeAgain),
        (Mutant::ForgetDropsDigest, Law::ReadsAgreeAgain),
    ] {
        let seed = (0..10 * SEEDS).find(|seed| run(*seed, Some(mutant)) == Err(law));
        let seed = seed.unwrap_or_else(|| panic!("{mutant:?} does not break: {law}"));
        assert!(run(seed, None).is_ok(), "seed {seed} fails without {mutant:?} too");
    }
}
