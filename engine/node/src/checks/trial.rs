//! A trial restore. `wal-archive verify --restore` does it, so the memory and the faults of a restore are not the daemon's.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use synapse_engine_context::config::{ArchiveSection, Config};
use tokio::process::Command;

/// So many characters of what it says are kept.
const SAID_MAX: usize = 600;

/// The server of a trial that has failed or was interrupted. It is stopped and removed when this is dropped.
struct Leftover(PathBuf);

/// The error has what the program has said.
pub(super) async fn run(config: &Config, archive: &ArchiveSection) -> Result<(), String> {
    let within = config.checks.scratch.as_deref().unwrap_or(Path::new("/var/tmp"));
    let directory = within.join(format!("synapse-trial-{:08x}", rand::random::<u32>()));
    let program = std::env::current_exe()
        .map_err(|error| error.to_string())?
        .with_file_name("wal-archive");
    let mut command = Command::new(&program);
    // An address may hold a secret, and everybody sees arguments.
    command.env("SYNAPSE_STORE", archive.store.to_string());
    command.envs(archive.key_file.iter().map(|path| ("SYNAPSE_KEY_FILE", path)));
    command.args(["verify", "--restore"]).arg(&directory);
    let _leftover = Leftover(directory);
    let ended = command.stdin(Stdio::null()).kill_on_drop(true).output().await;
    let ended = ended.map_err(|error| format!("cannot run {}: {error}", program.display()))?;
    let said = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat())
        .trim()
        .replace('\n', "; ");
    ended
        .status
        .success()
        .then_some(())
        .ok_or_else(|| said.chars().take(SAID_MAX).collect())
}

impl Drop for Leftover {
    fn drop(&mut self) {
        let text = std::fs::read_to_string(self.0.join("postmaster.pid")).unwrap_or_default();
        let server = text.lines().next().and_then(|line| Pid::from_raw(line.parse().ok()?));
        if let Some(Err(error)) = server.map(|pid| kill_process(pid, Signal::QUIT)) {
            tracing::debug!(%error, "the server of a trial restore has ended already");
        }
        if let Err(error) = std::fs::remove_dir_all(&self.0)
            && self.0.exists()
        {
            tracing::warn!(%error, directory = %self.0.display(), "cannot remove a trial restore");
        }
    }
}
