use super::{Law, Mutant, run, run_loaded, run_returning};

const SEEDS: u64 = 400;

#[test]
fn every_law_holds_through_failovers() {
    let (mut terms, mut undone) = (0, 0);
    for seed in 0..SEEDS {
        let counts = run(seed, None).unwrap_or_else(|law| panic!("seed {seed} breaks: {law}"));
        (terms, undone) = (terms + counts.terms as u64, undone + counts.undone as u64);
    }
    assert!(terms > 2 * SEEDS, "only {terms} writers");
    assert!(undone > SEEDS / 4, "only {undone} undos");
}

#[test]
fn every_law_holds_while_the_writer_returns() {
    for seed in 0..SEEDS / 2 {
        run_returning(seed, None).unwrap_or_else(|law| panic!("seed {seed} breaks: {law}"));
    }
    let stays = |seed| run_returning(seed, Some(Mutant::WriterStays)) == Err(Law::WriterReturns);
    assert!((0..SEEDS).any(stays));
}

#[test]
fn load_causes_no_failover() {
    for seed in 0..SEEDS / 4 {
        run_loaded(seed, None).unwrap_or_else(|law| panic!("seed {seed} breaks: {law}"));
    }
    let fails_over = |seed: &u64| run_loaded(*seed, Some(Mutant::SilenceIsFailure)) == Err(Law::LoadCausesNoFailover);
    assert!((0..20).filter(fails_over).count() > 10);
}

#[test]
fn a_seed_determines_its_run() {
    assert_eq!(run(7, None), run(7, None));
}

#[test]
fn each_rule_of_the_writer_protocol_is_needed() {
    // The search begins at a seed that has shown the fault. A change of the world can make it longer.
    for (mutant, law, from) in [
        (Mutant::AcknowledgementWithoutEpoch, Law::NoReadIsVoid, 62),
        (Mutant::SealNotDurable, Law::NoReadIsVoid, 601),
        (Mutant::SealWithoutPositions, Law::NothingIsMissing, 16),
        (Mutant::RenewalWithoutGrant, Law::OneWriter, 6),
        (Mutant::GrantsEndAtRestart, Law::OneWriter, 106),
        (Mutant::AppliedBeforeCertain, Law::WhatWasSeenStands, 1),
        (Mutant::CertainWithoutEpoch, Law::WhatWasSeenStands, 44),
        (Mutant::EndNotKept, Law::NothingArrivesLate, 252),
        (Mutant::SealWithoutOwnTerm, Law::WritesResume, 206),
        (Mutant::NoEarlyClose, Law::WritesResume, 3),
        (Mutant::PositionWithoutLease, Law::NoReadIsStale, 8),
        (Mutant::SealWithoutReservation, Law::IdsOnlyGrow, 14),
        (Mutant::ReservedWithoutEpoch, Law::IdsOnlyGrow, 317),
        (Mutant::OlderReservationKept, Law::IdsOnlyGrow, 14),
        (Mutant::DrawsBeyondReservation, Law::IdsOnlyGrow, 0),
        (Mutant::ReadersStay, Law::NoReadIsVoid, 3),
        (Mutant::QuorumOfStrangers, Law::NothingIsMissing, 7),
        (Mutant::GivenUpByStrangers, Law::NothingIsMissing, 0),
    ] {
        let seed = (from..from + 10 * SEEDS).find(|seed| run(*seed, Some(mutant)) == Err(law));
        let seed = seed.unwrap_or_else(|| panic!("{mutant:?} does not break: {law}"));
        println!("{mutant:?} breaks {law} in seed {seed}");
    }
}
