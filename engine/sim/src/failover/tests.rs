use super::{Law, Mutant, run};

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
fn a_seed_determines_its_run() {
    assert_eq!(run(7, None), run(7, None));
}

#[test]
fn each_rule_of_the_writer_protocol_is_needed() {
    for (mutant, law) in [
        (Mutant::AcknowledgementWithoutEpoch, Law::NoReadIsVoid),
        (Mutant::SealNotDurable, Law::NoReadIsVoid),
        (Mutant::SealWithoutPositions, Law::NothingIsMissing),
        (Mutant::RenewalWithoutGrant, Law::OneWriter),
        (Mutant::GrantsEndAtRestart, Law::OneWriter),
        (Mutant::AppliedBeforeCertain, Law::WhatWasSeenStands),
        (Mutant::CertainWithoutEpoch, Law::WhatWasSeenStands),
        (Mutant::EndNotKept, Law::NothingArrivesLate),
        (Mutant::SealWithoutOwnTerm, Law::WritesResume),
        (Mutant::NoEarlyClose, Law::WritesResume),
        (Mutant::PositionWithoutLease, Law::NoReadIsStale),
        (Mutant::SealWithoutReservation, Law::IdsOnlyGrow),
        (Mutant::ReservedWithoutEpoch, Law::IdsOnlyGrow),
        (Mutant::OlderReservationKept, Law::IdsOnlyGrow),
        (Mutant::DrawsBeyondReservation, Law::IdsOnlyGrow),
        (Mutant::ReadersStay, Law::NoReadIsVoid),
    ] {
        assert!(
            (0..10 * SEEDS).any(|seed| run(seed, Some(mutant)) == Err(law)),
            "{mutant:?} does not break: {law}"
        );
    }
}
