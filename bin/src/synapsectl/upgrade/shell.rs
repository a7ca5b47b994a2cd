//! Runs a command of the operator.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use synapse_bin_console::narrate;

/// A process that waits for a disk does not stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// Kills the command when `timeout` ends. The node's name goes by the environment, so it never becomes code.
pub(super) async fn run(command: &str, node: &str, timeout: impl Future<Output = ()>) -> anyhow::Result<()> {
    narrate(&format!("{node}: {command}"));
    let mut child = tokio::process::Command::new("sh")
        .args(["-c", command])
        .env("NODE", node)
        .kill_on_drop(true)
        .stdout(Stdio::from(std::io::stderr()))
        .spawn()?;
    let status = tokio::select! {
        status = child.wait() => status?,
        () = timeout => {
            child.id().into_iter().for_each(|pid| kill_family(&pid.to_string()));
            bail!("`{command}` has not ended within --timeout");
        }
    };
    ensure!(status.success(), "`{command}` ended with {status}");
    Ok(())
}

/// A process group of its own would be simpler. But Ctrl-C would miss it, and `ssh` could not ask for a password.
fn kill_family(pid: &str) {
    let Some(process) = pid.parse().ok().and_then(Pid::from_raw) else {
        return;
    };
    // A stopped process starts no more children. One that has gone, or is another user's, is left alone.
    if kill_process(process, Signal::STOP).is_err() {
        return;
    }
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten();
    for thread in threads.flatten() {
        await_stop(&thread.path());
        let children = std::fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        children.split_whitespace().for_each(kill_family);
    }
    kill_process(process, Signal::KILL).unwrap_or_default();
}

/// The signal does not interrupt a `fork` that is under way, whose child is not listed yet.
fn await_stop(thread: &Path) {
    let runs = |status: String| {
        ["R", "S", "D"]
            .iter()
            .any(|state| status.contains(&format!("\nState:\t{state}")))
    };
    let began = Instant::now();
    while std::fs::read_to_string(thread.join("status")).is_ok_and(runs) && began.elapsed() < STOP_TIMEOUT {
        std::thread::yield_now();
    }
}

#[cfg(test)]
mod tests;
