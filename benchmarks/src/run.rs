//! A session: runs benchmarks one after the other, cleans up after each, and reports the results.

use std::path::{Path, PathBuf};

use anyhow::Context;
use synapse_engine_sandbox::{Record, Sandbox, Server};
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};

use crate::benchmark::Name;
use crate::machine::Machine;
use crate::measure::Outcome;
use crate::options::Options;
use crate::ours;
use crate::program::Raw;
use crate::report::Report;

/// What all benchmarks of one run share.
pub(crate) struct Session<'a> {
    pub(crate) options: &'a Options,
    /// The binaries of both sides.
    pub(crate) server: Server,
    pub(crate) raw: Raw,
    scratch: TempDir,
}

/// Runs benchmarks and writes their report. Returns the report's path. If a benchmark fails, the results of those
/// before it are still reported.
///
/// # Errors
/// The error of the first benchmark that fails. The ones after it are not run. If only some cases of a benchmark fail,
/// all others run first. Nothing is left running in any case.
pub async fn run(names: &[Name], options: &Options) -> anyhow::Result<PathBuf> {
    let directory = options.report_dir();
    std::fs::create_dir_all(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
    let server = Server::find()?;
    let mut report = Report::new(Machine::look(&server.version, &options.daemon()), options);
    let session = Session {
        options,
        server,
        raw: Raw::in_report(&directory)?,
        scratch: scratch(&options.scratch)?,
    };
    let mut failures = Vec::new();
    for name in names {
        say(&format!("{}:", name.as_str()));
        let outcome = session.one(*name).await;
        session.clear(name.as_str()).await?;
        let outcome = outcome.with_context(|| format!("benchmark {}", name.as_str()))?;
        failures.extend(outcome.failures.iter().cloned());
        report.add(*name, outcome);
        report.write(&directory)?;
    }
    let path = directory.join("report.md");
    anyhow::ensure!(
        failures.is_empty(),
        "these cases failed, and {} has the others:\n{}",
        path.display(),
        failures.join("\n")
    );
    Ok(path)
}

/// Prints one line of progress.
pub(crate) fn say(line: &str) {
    eprintln!("{line}");
}

/// Creates a directory of our own that every user can enter.
fn scratch(parent: &Path) -> anyhow::Result<TempDir> {
    use std::os::unix::fs::PermissionsExt;
    let mut builder = tempfile::Builder::new();
    builder
        .prefix("synapse-bench-")
        .permissions(std::fs::Permissions::from_mode(0o755));
    builder
        .tempdir_in(parent)
        .with_context(|| format!("cannot create a directory in {}", parent.display()))
}

impl Session<'_> {
    /// The path for a cluster of this name. Nothing exists there yet.
    pub(crate) fn place(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    async fn one(&self, name: Name) -> anyhow::Result<Outcome> {
        let mut terminated = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
        tokio::select! {
            outcome = name.measure(self) => outcome,
            _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted"),
            _ = terminated.recv() => anyhow::bail!("terminated"),
        }
    }

    /// Saves the daemons' logs under this label, stops the sandboxes and removes everything in the scratch directory.
    /// Native servers have already ended, because their values were dropped.
    pub(crate) async fn clear(&self, label: &str) -> anyhow::Result<()> {
        for entry in std::fs::read_dir(self.scratch.path()).context("cannot list the scratch directory")? {
            let dir = entry?.path();
            if Record::exists(&dir) {
                let label = format!("{label}-{}", dir.file_name().unwrap_or_default().display());
                ours::down(Sandbox::open(&dir)?, &self.raw, &label).await?;
            } else {
                std::fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
            }
        }
        Ok(())
    }
}
