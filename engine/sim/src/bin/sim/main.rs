//! Runs seeds and prints each violation with the command that replays it: `sim [--seeds N] [--from S] [--mutant NAME]`.

#[cfg(feature = "mutants")]
mod mutants;
mod schema;
mod seeds;

use std::process::ExitCode;

use synapse_engine_sim::Options;

const USAGE: &str = "usage: sim [--seeds N] [--from S] [--trace] [--schema] [--mutant NAME|all]";

struct Asked {
    seeds: u64,
    from: u64,
    options: Options,
    mutant: Option<String>,
    schema: bool,
}

fn main() -> ExitCode {
    let asked = match parse(std::env::args().skip(1)) {
        Ok(asked) => asked,
        Err(what) => {
            eprintln!("{what}\n{USAGE} {}", Options::FLAGS);
            return ExitCode::from(2);
        }
    };
    match &asked.mutant {
        Some(name) => mutants(name, &asked),
        None if asked.schema => schema::run(&asked),
        None => seeds::run(&asked),
    }
}

fn parse(mut words: impl Iterator<Item = String>) -> Result<Asked, String> {
    let mut asked = Asked {
        seeds: 1_000,
        from: 1,
        options: Options::default(),
        mutant: None,
        schema: false,
    };
    while let Some(word) = words.next() {
        if asked
            .options
            .flag(&word, &mut words)
            .map_err(|error| error.to_string())?
        {
            continue;
        }
        let mut number = || -> Result<u64, String> {
            let text = words.next().ok_or_else(|| format!("{word} wants a number"))?;
            text.parse().map_err(|_| format!("{word} wants a number, not {text:?}"))
        };
        match word.as_str() {
            "--seeds" => asked.seeds = number()?,
            "--from" => asked.from = number()?,
            "--schema" => asked.schema = true,
            "--trace" => asked.options.trace = true,
            "--mutant" => asked.mutant = Some(words.next().ok_or("--mutant wants a name, or all")?),
            other => return Err(format!("unknown argument {other:?}")),
        }
    }
    Ok(asked)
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
