//! Runs seeds of the world of schema changes.

use std::process::ExitCode;

use crate::Asked;

pub(crate) fn run(asked: &Asked) -> ExitCode {
    let mut changes = 0;
    for seed in asked.from..asked.from.saturating_add(asked.seeds) {
        match synapse_engine_sim::schema::run(seed, None) {
            Ok(committed) => changes += committed,
            Err(law) => {
                println!("broken: {law}; replay: make sim FLAGS=--schema FROM={seed} SEEDS=1");
                return ExitCode::FAILURE;
            }
        }
    }
    println!("{} seeds, {changes} schema changes: every law holds", asked.seeds);
    ExitCode::SUCCESS
}
