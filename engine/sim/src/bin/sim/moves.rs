//! Runs seeds of the world in which shards move.

use std::process::ExitCode;

use synapse_engine_sim::moves::{self, Counts};

use crate::Asked;

pub(crate) fn run(asked: &Asked) -> ExitCode {
    let mut all = Counts::default();
    for seed in asked.from..asked.from.saturating_add(asked.seeds) {
        match moves::run(seed, None) {
            Ok(counts) => all += counts,
            Err(law) => {
                println!("broken: {law}; replay: make sim FLAGS=--moves FROM={seed} SEEDS=1");
                return ExitCode::FAILURE;
            }
        }
    }
    println!(
        "{} seeds, {} moves, {} undone, {} failovers, {} writes: every law holds",
        asked.seeds, all.moved, all.undone, all.failovers, all.writes
    );
    ExitCode::SUCCESS
}
