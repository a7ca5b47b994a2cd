//! Runs seeds of the world in which transactions commit in several cells.

use std::process::ExitCode;

use synapse_engine_sim::commits::{self, Counts};

use crate::Asked;

pub(crate) fn run(asked: &Asked) -> ExitCode {
    let mut all = Counts::default();
    for seed in asked.from..asked.from.saturating_add(asked.seeds) {
        match commits::run(seed, None) {
            Ok(counts) => all += counts,
            Err(law) => {
                println!("broken: {law}; replay: make sim FLAGS=--commits FROM={seed} SEEDS=1");
                return ExitCode::FAILURE;
            }
        }
    }
    println!(
        "{} seeds, {} commits, {} aborted, {} parts written by a later writer, {} late commits, {} failovers: every law holds",
        asked.seeds, all.committed, all.aborted, all.rewritten, all.late, all.failovers
    );
    ExitCode::SUCCESS
}
