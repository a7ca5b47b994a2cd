//! Runs seeds of the world of failovers.

use std::process::ExitCode;

use crate::Asked;

pub(crate) fn run(asked: &Asked) -> ExitCode {
    let (mut terms, mut undone) = (0, 0);
    for seed in asked.from..asked.from.saturating_add(asked.seeds) {
        match synapse_engine_sim::failover::run(seed, None) {
            Ok(counts) => (terms, undone) = (terms + counts.terms, undone + counts.undone),
            Err(law) => {
                println!("broken: {law}; replay: make sim FLAGS=--failover FROM={seed} SEEDS=1");
                return ExitCode::FAILURE;
            }
        }
    }
    println!(
        "{} seeds, {terms} writers, {undone} undos: every law holds",
        asked.seeds
    );
    ExitCode::SUCCESS
}
