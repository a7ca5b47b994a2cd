use super::{Omission, run};

const SEEDS: u64 = 2_000;

#[test]
fn schema_changes_keep_their_laws_under_faults() {
    let changes =
        |seed| run(seed, None).unwrap_or_else(|law| panic!("{law}: make sim FLAGS=--schema FROM={seed} SEEDS=1"));
    let changes: u64 = (0..SEEDS).map(changes).sum();
    assert!(changes > 5 * SEEDS, "only {changes} changes have committed");
}

#[test]
fn each_rule_of_schema_changes_is_needed() {
    for (omission, law) in [
        (Omission::Claim, "one order"),
        (Omission::DurableClaim, "one order"),
        (Omission::DurableFence, "rows fit"),
        (Omission::CatchUp, "rows fit"),
        (Omission::AwaitOutcome, "rows fit"),
        (Omission::OneTurnsFences, "rows fit"),
        (Omission::LowerAfterRollback, "no fence stays"),
        (Omission::Vouch, "one order"),
        (Omission::OnlyAdds, "rows fit"),
    ] {
        assert!(
            (0..SEEDS).any(|seed| run(seed, Some(omission)) == Err(law)),
            "{omission:?} breaks no law"
        );
    }
}
