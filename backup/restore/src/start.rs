//! Starts the restored server, and waits until recovery has reached its target.

use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use derive_more::Display;
use serde::Serialize;
use synapse_backup_catalog::target::Moment;
use synapse_wal_types::Lsn;
use tokio::process::Command;

use crate::command::{setting, shell};
use crate::control::Control;
use crate::owner::Owner;
use crate::tree::CONTROL;
use crate::{Action, Error, Restore, Result, conf};

/// How often the server is asked for its replay position.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Seconds that `pg_ctl` waits until the server is consistent. This is a year, in effect no limit: replay can take
/// arbitrarily long, and the user can interrupt the wait.
const CONSISTENT_SECONDS: &str = "31536000";
/// How many bytes from the end of the server's log an error message quotes.
const LOG_BYTES: usize = 2000;

/// How a restored server is started.
#[derive(Clone, Debug)]
pub struct Starting {
    /// The directory that has `pg_ctl`, of the same version as the server that was backed up.
    pub bin: PathBuf,
    /// The `psql` that queries the server; it may be of any version.
    pub psql: PathBuf,
    /// The server's log file.
    pub log: PathBuf,
    /// Further options for the server, as `pg_ctl -o` takes them.
    pub options: String,
    /// The role that asks how far the server is; `None` for psql's default.
    pub user: Option<String>,
}

/// Where recovery has stopped, as the server reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Reached {
    /// The end of the last record that it replayed.
    pub end: String,
    /// When the last replayed transaction ended. `None` if the server has already shut down.
    pub time: Option<String>,
    /// The server's present state.
    pub standing: Standing,
}

/// The state of a server that has reached its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Display)]
#[serde(rename_all = "lowercase")]
pub enum Standing {
    /// Recovery is paused, and the server accepts read-only queries.
    #[display("paused: SELECT pg_wal_replay_resume() or pg_promote() makes it a primary")]
    Paused,
    /// It is a primary.
    #[display("a primary")]
    Promoted,
    /// It has shut down.
    #[display("stopped")]
    Stopped,
    /// It follows its primary.
    #[display("a standby")]
    Standby,
}

/// How far replay has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replay {
    /// The end of the last record that was replayed.
    pub at: Lsn,
    /// The position at which recovery will stop.
    pub end: Lsn,
}

const QUESTION: &str = "SELECT CASE WHEN pg_is_in_recovery() THEN pg_get_wal_replay_pause_state() ELSE 'promoted' END, \
                        pg_last_wal_replay_lsn(), pg_last_xact_replay_timestamp()";

/// The server's answer to [`QUESTION`].
#[derive(Debug, PartialEq, Eq)]
struct Answer {
    standing: Option<Standing>,
    at: Lsn,
    time: Option<String>,
}

impl Answer {
    fn read(text: &str) -> Option<Answer> {
        let mut fields = text.trim_end_matches('\n').split('|');
        let standing = match fields.next()? {
            "paused" => Some(Standing::Paused),
            "promoted" => Some(Standing::Promoted),
            _ => None,
        };
        Some(Answer {
            standing,
            at: fields.next()?.parse().ok()?,
            time: fields.next().filter(|time| !time.is_empty()).map(str::to_owned),
        })
    }
}

impl Restore {
    /// Starts the server as the owner of its directory, and waits until recovery has stopped. If the future is
    /// dropped, the server keeps running.
    ///
    /// # Errors
    /// [`Error::Start`] when the server ends before it reaches its target; [`Error::Short`] when recovery pauses
    /// before it; [`Error::Ask`] when the server runs, but the owner of its directory cannot query it.
    pub async fn start(&self, starting: &Starting, told: &(dyn Fn(Replay) + Send + Sync)) -> Result<Reached> {
        let server = Running {
            directory: &self.options().directory,
            owner: Owner::of(&self.options().directory)?,
            starting,
        };
        let (follows, mut is_raised) = (self.options().primary.is_some(), false);
        if !server.start().await? {
            is_raised = true;
            if !server.raise().await? {
                return server.stopped();
            }
        }
        loop {
            let said = server.ask().await?;
            let answer = said
                .status
                .success()
                .then(|| Answer::read(&text(&said.stdout)))
                .flatten();
            match answer {
                // Recovery also pauses where a setting such as `max_connections` is lower than it was on the primary.
                Some(Answer {
                    standing: Some(Standing::Paused),
                    at,
                    ..
                }) if at < self.stop().end => {
                    if is_raised || !server.raise().await? {
                        return Err(server.short(at, self.stop().end));
                    }
                    is_raised = true;
                }
                Some(Answer { at, time, .. }) if follows && at >= self.stop().last => {
                    return Ok(Reached {
                        end: at.to_string(),
                        time,
                        standing: Standing::Standby,
                    });
                }
                Some(Answer {
                    standing: Some(standing),
                    at,
                    time,
                }) => {
                    // A server that stops at an LSN does not include the transaction that ends there in its answer.
                    let last = self.last().map(|last| Moment(last).to_string());
                    return Ok(Reached {
                        end: at.to_string(),
                        time: last.or(time),
                        standing,
                    });
                }
                Some(Answer { at, .. }) => told(Replay {
                    at,
                    end: self.stop().end,
                }),
                None => match server.status().as_deref() {
                    None => return server.stopped(),
                    // A server that shuts down at its target may refuse queries before
                    // it has ended. That is no error.
                    Some("ready") if self.options().action != Action::Shutdown => {
                        return Err(Error::Ask {
                            said: text(&said.stderr).trim().to_owned(),
                        });
                    }
                    // The server accepts no queries while it starts or stops. If `hot_standby` is off, it accepts
                    // none before its promotion.
                    Some(_) => {}
                },
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

struct Running<'a> {
    directory: &'a Path,
    owner: Owner,
    starting: &'a Starting,
}

impl Running<'_> {
    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.current_dir("/").env("LC_ALL", "C").kill_on_drop(true);
        if let Owner::Other { uid, gid } = self.owner {
            command.uid(uid).gid(gid);
        }
        command
    }

    async fn output(&self, command: &mut Command) -> Result<Output> {
        let program = PathBuf::from(command.as_std().get_program());
        command.output().await.map_err(Error::io("run", program))
    }

    /// Starts the server, and returns when it is consistent; `false` when it has ended.
    async fn start(&self) -> Result<bool> {
        let mut start = self.command(&self.starting.bin.join("pg_ctl"));
        start
            .args(["start", "-w", "-s", "-t", CONSISTENT_SECONDS, "-D"])
            .arg(self.directory);
        start.arg("-l").arg(&self.starting.log);
        // This option comes last and so takes precedence: a configuration file from elsewhere may name
        // another server's data directory.
        let directory = shell(&format!("data_directory={}", self.directory.display()));
        start.arg("-o").arg(format!("{} -c {directory}", self.starting.options));
        Ok(self.output(&mut start).await?.status.success())
    }

    /// Raises settings such as `max_connections` to the values that the primary had according to the
    /// control file, and restarts the server. Returns `false` if the settings already have these values,
    /// or if the server does not start.
    async fn raise(&self) -> Result<bool> {
        let control = Control::read(&self.directory.join(CONTROL))?;
        let had = control
            .primary_had()
            .map(|(name, number)| setting(name, &number.to_string()));
        let raised: Vec<String> = had.collect();
        let path = self.directory.join("postgresql.auto.conf");
        let text = std::fs::read_to_string(&path).map_err(Error::io("read", &path))?;
        let edited = conf::add(&text, &raised);
        if edited == text {
            return Ok(false);
        }
        if self.status().is_some() {
            let mut stop = self.command(&self.starting.bin.join("pg_ctl"));
            stop.args(["stop", "-s", "-w", "-m", "fast", "-D"]).arg(self.directory);
            self.output(&mut stop).await?;
        }
        std::fs::write(&path, edited).map_err(Error::io("write", &path))?;
        self.start().await
    }

    fn short(&self, at: Lsn, end: Lsn) -> Error {
        Error::Short {
            at,
            end,
            log: self.starting.log.clone(),
            said: self.last_words(),
        }
    }

    fn last_words(&self) -> String {
        let log = std::fs::read(&self.starting.log).unwrap_or_default();
        text(&log[log.len().saturating_sub(LOG_BYTES)..])
    }

    async fn ask(&self) -> Result<Output> {
        let lines = std::fs::read_to_string(self.directory.join("postmaster.pid")).unwrap_or_default();
        let line = |number: usize| lines.lines().nth(number).unwrap_or_default();
        // The lines of `postmaster.pid` (`miscadmin.h`) that are used here: the port, the first socket directory, and
        // the first listen address.
        let host = if line(4).is_empty() { line(5) } else { line(4) };
        let mut ask = self.command(&self.starting.psql);
        ask.env("PGOPTIONS", "-c timezone=UTC -c datestyle=ISO");
        ask.envs(self.starting.user.as_ref().map(|user| ("PGUSER", user)));
        ask.args([
            "-XAtqw",
            "-F|",
            "-d",
            "postgres",
            "-h",
            host,
            "-p",
            line(3),
            "-c",
            QUESTION,
        ]);
        self.output(&mut ask).await
    }

    /// The status that the postmaster reports in `postmaster.pid`; `None` when that file does not exist.
    fn status(&self) -> Option<String> {
        let lines = std::fs::read_to_string(self.directory.join("postmaster.pid")).ok()?;
        Some(lines.lines().nth(7).unwrap_or_default().trim().to_owned())
    }

    /// The outcome for a server that has ended: success if it shut down at its target, else an error.
    fn stopped(&self) -> Result<Reached> {
        if let Some(end) = Control::read(&self.directory.join(CONTROL))?.stopped_in_recovery() {
            return Ok(Reached {
                end: end.to_string(),
                time: None,
                standing: Standing::Stopped,
            });
        }
        Err(Error::Start {
            log: self.starting.log.clone(),
            said: self.last_words(),
        })
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests;
