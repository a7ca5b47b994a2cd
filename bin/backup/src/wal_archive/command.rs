use std::process::ExitCode;

use clap::Subcommand;
use synapse_bin_console::Output;

use crate::runtime::block_on;
use crate::{base, copy, fetch, info, inspect, keep, key, list, points, prune, push, receive, retire, setup, verify};

/// Everything that can be asked.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Stream WAL from a server as it is written
    Receive(receive::Receive),
    /// For archive_command: archive a file of pg_wal, and the following files that are ready
    Push(push::Push),
    /// For restore_command: fetch a file from the archive
    Fetch(fetch::Fetch),
    /// Prefetch WAL for a recovering server; `fetch` starts this automatically
    #[command(hide = true)]
    Ahead(fetch::Ahead),
    /// Take a base backup: full the first time, then incremental
    Base(base::Base),
    /// List backups and WAL
    List(list::List),
    /// List the restore points at which all cells of a cluster fit together
    Points(points::Points),
    /// Show the recovery window; exit 1 if the newest backup or WAL is too old
    Info(info::Info),
    /// Read everything back and check it
    Verify(verify::Verify),
    /// Delete expired backups and WAL: a dry run unless --confirm
    Prune(prune::Prune),
    /// Keep a backup permanently, so that `prune` does not delete it
    Keep(keep::Keep),
    /// Mark a timeline's server as permanently stopped, after two servers wrote into one archive
    Retire(retire::Retire),
    /// Copy new backups and WAL to a second archive
    Copy(copy::Copy),
    /// Print WAL records as pg_waldump does
    Inspect(inspect::Inspect),
    /// Create a key for an encrypted archive
    Key(key::Key),
    /// Test the store, and print the settings for postgresql.conf
    Setup(setup::Setup),
}

impl Command {
    pub(crate) fn run(self, output: Output) -> anyhow::Result<ExitCode> {
        match self {
            Command::Fetch(fetch) => Ok(fetch.run()),
            Command::Ahead(ahead) => block_on(ahead.run()),
            Command::Receive(receive) => block_on(receive.run()),
            Command::Push(push) => block_on(push.run()),
            Command::Base(base) => block_on(base.run(output)),
            Command::List(list) => block_on(list.run(output)),
            Command::Points(points) => block_on(points.run(output)),
            Command::Info(info) => block_on(info.run(output)),
            Command::Verify(verify) => block_on(verify.run(output)),
            Command::Prune(prune) => block_on(prune.run(output)),
            Command::Keep(keep) => block_on(keep.run()),
            Command::Retire(retire) => block_on(retire.run()),
            Command::Copy(copy) => block_on(copy.run(output)),
            Command::Inspect(inspect) => inspect.run(output),
            Command::Key(key) => key.run(),
            Command::Setup(setup) => block_on(setup.run()),
        }
    }
}
