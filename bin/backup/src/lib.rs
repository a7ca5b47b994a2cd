//! What `wal-archive` and `pitr-restore` share: how they find the archive, and how they start a restored server.

mod folders;
mod place;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use synapse_backup_restore::Starting;

pub use folders::Folder;
pub use place::Place;

/// Finds the directory with the programs of a server of this major version. It looks in the directory `named`, where
/// Debian installs them, where `pg_config` points, and in `$PATH`.
///
/// # Errors
/// When they are not found.
pub fn server_programs(named: Option<&Path>, major: u32) -> anyhow::Result<PathBuf> {
    if let Some(named) = named {
        return Ok(named.to_owned());
    }
    let found = synapse_backup_restore::programs_of(major, "postgres");
    found.with_context(|| {
        format!("PostgreSQL {major} is not installed on this machine; hint: --pg-bin names the directory of postgres and pg_ctl")
    })
}

/// How to start a restored server. Its output goes into its own directory.
#[must_use]
pub fn starting(bin: PathBuf, pgdata: &Path, options: String) -> Starting {
    let beside = bin.join("psql");
    Starting {
        // Some packages of the server contain no psql. Then it is searched for in `$PATH`.
        psql: if beside.exists() { beside } else { PathBuf::from("psql") },
        bin,
        log: pgdata.join("pitr-restore.log"),
        options,
        user: None,
    }
}

/// The exit code of a command that checks something: 1 if the check has failed.
pub fn checked(has_passed: bool) -> ExitCode {
    if has_passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(1)
    }
}
