//! `synapse-benchmarks`: runs benchmarks and writes their report.

mod arguments;

use std::process::ExitCode;

use clap::Parser;
use synapse_benchmarks::{Backlog, Name, Options, account, decode, run};

use arguments::{Arguments, Command};

fn main() -> ExitCode {
    let outcome = match Arguments::parse().command {
        Command::All(options) => measure(&Name::ALL, &options),
        Command::Capture(options) => measure(&[Name::Capture], &options),
        Command::Catchup(options) => measure(&[Name::Catchup], &options),
        Command::Steady(options) => measure(&[Name::Steady], &options),
        Command::Latency(options) => measure(&[Name::Latency], &options),
        Command::Overhead(options) => measure(&[Name::Overhead], &options),
        Command::Copy(options) => measure(&[Name::Copy], &options),
        Command::Import(options) => measure(&[Name::Import], &options),
        Command::Tables(options) => measure(&[Name::Tables], &options),
        Command::Schema(options) => measure(&[Name::Schema], &options),
        Command::Endpoint(options) => measure(&[Name::Endpoint], &options),
        Command::Quorum(options) => measure(&[Name::Quorum], &options),
        Command::Feed(options) => measure(&[Name::Feed], &options),
        Command::Shards(options) => measure(&[Name::Shards], &options),
        Command::Queries(options) => measure(&[Name::Queries], &options),
        Command::Members(options) => measure(&[Name::Members], &options),
        Command::Archive(options) => measure(&[Name::Archive], &options),
        Command::Walparse(options) => measure(&[Name::Walparse], &options),
        Command::Backup(options) => measure(&[Name::Backup], &options),
        Command::Restore(options) => measure(&[Name::Restore], &options),
        Command::Decode(backlog) => print_decoded(&backlog),
        Command::Account(script) => account(&script).and_then(print),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn measure(names: &[Name], options: &Options) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let report = runtime.block_on(run(names, options))?;
    println!("{}", report.display());
    Ok(())
}

/// Decodes a backlog on one thread, because `pg_recvlogical` has one as well.
fn print_decoded(backlog: &Backlog) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    print(runtime.block_on(decode(backlog))?)
}

fn print(measured: impl serde::Serialize) -> anyhow::Result<()> {
    println!("{}", serde_json::to_string(&measured)?);
    Ok(())
}
