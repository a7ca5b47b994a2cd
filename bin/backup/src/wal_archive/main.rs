//! `wal-archive`: writes a cluster's WAL into an archive and reads it back.

mod base;
mod command;
mod copy;
mod drill;
mod fetch;
mod info;
mod inspect;
mod keep;
mod key;
mod list;
mod points;
mod prune;
mod push;
mod receive;
mod retire;
mod runtime;
mod setup;
mod verify;

use std::process::ExitCode;

use clap::Parser;
use command::Command;
use synapse_bin_console::{Output, explain};

/// Keeps one server's WAL and base backups, in a directory or in a cloud's bucket.
#[derive(Parser)]
#[command(name = "wal-archive", version, after_help = HELP)]
struct Arguments {
    /// The output format
    #[arg(long, global = true, value_enum, default_value_t)]
    output: Output,
    #[command(subcommand)]
    command: Command,
}

const HELP: &str = "Exit codes: 0 success, 1 a check failed, 2 usage or configuration error, 3 failed. `fetch` exits as \
     restore_command requires: 0 found, 1 not in the archive, 2 try again, 126 stop recovery.";

fn main() -> ExitCode {
    let Arguments { output, command } = synapse_bin_console::parse();
    command.run(output).unwrap_or_else(|error| {
        eprintln!("error: {}", explain(&error));
        ExitCode::from(3)
    })
}
