//! Configures, starts, asks and stops one daemon.

use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, Region};
use synapse_wal_retry::Schedule;
use tokio::process::Command;

use crate::certificates::TlsFiles;
use crate::error::{ENDED, Error, Result};
use crate::http;
use crate::owner::Owner;
use crate::process::{self, ProcessId};
use crate::writers::Writers;

/// The longest time from the start to the wanted answer. A daemon that is far behind becomes ready before it has caught
/// up.
const READY_MAX: Duration = Duration::from_secs(60);
/// The longest time from SIGTERM to the end. The daemon first finishes the work that it has begun.
const STOP_MAX: Duration = Duration::from_secs(60);
/// The pause between two requests to a daemon that is starting.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What to wait for when a daemon starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Health {
    /// The daemon answers: `/healthz`.
    Lives,
    /// The daemon streams with every peer: `/readyz`.
    Ready,
    /// As `Ready`, or the daemon waits for tables that somebody has to create. While it copies tables, the time limit
    /// does not run.
    Joins,
}

/// The part of `GET /v1/status` that says how far a node has come in joining.
#[derive(Debug, Default, Deserialize)]
struct ClusterState {
    state: String,
    join: Option<Joining>,
}

#[derive(Debug, Default, Deserialize)]
struct Joining {
    #[serde(default)]
    missing_tables: Vec<String>,
}

/// A daemon of the sandbox.
pub(crate) struct Engine<'a> {
    /// The node that it belongs to.
    pub(crate) node: &'a str,
    /// The program.
    pub(crate) program: &'a Path,
    /// Its configuration file.
    pub(crate) config: &'a Path,
    /// Where it logs.
    pub(crate) log: &'a Path,
    /// Its API, for example `http://127.0.0.1:7402`.
    pub(crate) api: &'a str,
    /// Who runs it.
    pub(crate) owner: &'a Owner,
}

impl Engine<'_> {
    /// Starts the daemon.
    pub(crate) fn start(&self) -> Result<ProcessId> {
        process::start(&self.command(), self.log, self.owner)
    }

    /// The script that an administrator runs, so that the daemon's role can do the rest.
    pub(crate) async fn admin_script(&self) -> Result<String> {
        process::run(self.command().arg("--admin-script")).await
    }

    fn command(&self) -> Command {
        let mut command = process::command(self.program, self.owner);
        command.arg("--config").arg(self.config);
        command
    }

    /// Waits until the daemon answers 200. Fails at once if its process ends.
    pub(crate) async fn wait(&self, process: ProcessId, health: Health) -> Result<()> {
        let path = match health {
            Health::Lives => "/healthz",
            Health::Ready | Health::Joins => "/readyz",
        };
        let not_ready = |problem: &str| Error::not_ready("synapsed", self.node, problem, self.log);
        let mut schedule = Schedule::every(POLL_INTERVAL).within(READY_MAX);
        loop {
            let answer = http::get(format!("{}{path}", self.api)).await;
            let said = match answer {
                Ok(answer) if answer.status == 200 => return Ok(()),
                Ok(answer) if health == Health::Joins => {
                    let state = self.cluster_state().await;
                    if state.join.is_some_and(|join| !join.missing_tables.is_empty()) {
                        return Ok(());
                    }
                    if state.state == "copying" {
                        schedule = schedule.within(READY_MAX);
                    }
                    answer.body.trim().to_owned()
                }
                Ok(answer) => format!("{path} says {} {}", answer.status, answer.body.trim()),
                Err(error) => error.to_string(),
            };
            if !process.is_alive() {
                return Err(not_ready(ENDED));
            } else if !schedule.wait().await {
                let seconds = READY_MAX.as_secs();
                return Err(not_ready(&format!("is not ready after {seconds} s: {said}")));
            }
        }
    }

    /// What the daemon reports about joining; the default if it does not answer.
    async fn cluster_state(&self) -> ClusterState {
        let answer = http::get(format!("{}/v1/status", self.api)).await;
        answer
            .ok()
            .and_then(|answer| serde_json::from_str(&answer.body).ok())
            .unwrap_or_default()
    }

    /// Sends SIGTERM or SIGKILL, and waits until the process has ended.
    pub(crate) async fn end(&self, process: ProcessId, signal: Signal) -> Result<()> {
        process.signal(signal)?;
        let what = format!("synapsed of {}", self.node);
        process.wait_ended(&what, STOP_MAX).await
    }
}

/// The text of a node's `synapse.toml`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Configuration<'a> {
    pub(crate) node: NodeSection<'a>,
    pub(crate) postgres: PostgresSection,
    pub(crate) cluster: ClusterSection<'a>,
    pub(crate) api: ApiSection<'a>,
    pub(crate) schema: Option<SchemaSection<'a>>,
    pub(crate) endpoint: Option<toml::Table>,
    pub(crate) tls: TlsFiles,
}

#[derive(Serialize)]
pub(crate) struct SchemaSection<'a> {
    pub(crate) changes: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct NodeSection<'a> {
    pub(crate) name: &'a str,
    pub(crate) data_dir: &'a Path,
    #[serde(skip_serializing_if = "CellName::is_main")]
    pub(crate) cell: CellName,
    pub(crate) region: Option<&'a Region>,
}

#[derive(Serialize)]
pub(crate) struct PostgresSection {
    pub(crate) dsn: String,
}

#[derive(Serialize)]
pub(crate) struct ClusterSection<'a> {
    pub(crate) name: &'a str,
    pub(crate) listen: &'a str,
    pub(crate) advertise: Option<String>,
    pub(crate) join: Vec<String>,
    pub(crate) writers: Option<Writers>,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct ApiSection<'a> {
    pub(crate) listen: &'a str,
    pub(crate) token_file: &'a Path,
}

impl Configuration<'_> {
    /// Writes the file, readable by its owner alone.
    pub(crate) fn save(&self, path: &Path, owner: &Owner) -> Result<()> {
        let text = toml::to_string(self).map_err(|error| {
            Error::usage(format!(
                "cannot write {}: a path in it is not text ({error})",
                path.display()
            ))
        })?;
        let text = format!("# Written by synapsectl sandbox.\n{text}");
        owner.write(path, text.as_bytes(), 0o600)
    }
}

/// libpq keywords for the daemon's sessions, over the Unix socket.
pub(crate) fn socket_dsn(socket_dir: &Path, port: u16, role: &str, database: &str) -> String {
    let host = socket_dir
        .display()
        .to_string()
        .replace('\\', r"\\")
        .replace('\'', r"\'");
    format!("host='{host}' port={port} user={role} dbname={database}")
}

#[cfg(test)]
mod tests;
