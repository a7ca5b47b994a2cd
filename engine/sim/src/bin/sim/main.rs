//! Runs seeds and prints each violation with the command that replays it: `sim [--seeds N] [--from S] [--mutant NAME]`.

mod asked;
mod cells;
mod failover;
#[cfg(feature = "mutants")]
mod mutants;
mod schema;
mod seeds;

use std::process::ExitCode;

use asked::{Asked, World, parse};
use synapse_engine_sim::Options;

const USAGE: &str = "usage: sim [--seeds N] [--from S] [--trace] [--schema | --failover | --cells] [--mutant NAME|all]";

fn main() -> ExitCode {
    let asked = match parse(std::env::args().skip(1)) {
        Ok(asked) => asked,
        Err(what) => {
            eprintln!("{what}\n{USAGE} {}", Options::FLAGS);
            return ExitCode::from(2);
        }
    };
    match (&asked.mutant, &asked.world) {
        (Some(name), _) => mutants(name, &asked),
        (None, World::Rows) => seeds::run(&asked),
        (None, World::Schema) => schema::run(&asked),
        (None, World::Cells) => cells::run(&asked),
        (None, World::Failover) => failover::run(&asked),
    }
}

#[cfg(not(feature = "mutants"))]
fn mutants(_name: &str, _asked: &Asked) -> ExitCode {
    eprintln!("mutants are not compiled in; hint: cargo run -p synapse-engine-sim --features mutants -- --mutant all");
    ExitCode::from(2)
}

#[cfg(feature = "mutants")]
fn mutants(name: &str, asked: &Asked) -> ExitCode {
    let seeds = asked.from..asked.from.saturating_add(asked.seeds);
    mutants::run(name, &seeds, &asked.options)
}
