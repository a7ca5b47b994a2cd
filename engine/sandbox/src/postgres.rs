//! Makes, starts, stops and kills one PostgreSQL server.

use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::Signal;
use synapse_wal_retry::Schedule;
use tokio_postgres::{Client, Config};

use crate::error::{ENDED, Error, Result};
use crate::files;
use crate::login::{self, Login};
use crate::owner::Owner;
use crate::process::{self, ProcessId, wait_for_end, working_in};
use crate::query::{open, statement_error};
use crate::servers::Server;

/// The longest time from the start to the first connection. It includes crash recovery.
const READY_MAX: Duration = Duration::from_secs(120);
/// The longest time from the order to stop to the end of the last process. A fast shutdown writes a checkpoint first.
const STOP_MAX: Duration = Duration::from_secs(90);
/// How long children may outlive a killed postmaster. A busy backend notices its end only when its statement is done.
const ORPHANS_MAX: Duration = Duration::from_secs(20);
/// The pause between two attempts to connect to a server that is starting.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The file with the sandbox's settings, which `postgresql.conf` includes.
const SETTINGS_FILE: &str = "sandbox.conf";

/// A PostgreSQL server of the sandbox.
pub(crate) struct Postgres<'a> {
    /// The node that it belongs to.
    pub(crate) node: &'a str,
    /// Its binaries.
    pub(crate) server: Server,
    /// Its data directory.
    pub(crate) data_dir: &'a Path,
    /// Where its Unix socket is.
    pub(crate) socket_dir: PathBuf,
    /// Its port on 127.0.0.1.
    pub(crate) port: u16,
    /// Where it logs.
    pub(crate) log: &'a Path,
    /// The password that it asks for over TCP.
    pub(crate) login: Option<&'a Login>,
    /// Who runs it.
    pub(crate) owner: &'a Owner,
}

impl Postgres<'_> {
    /// Runs initdb if that has not been done, and writes the sandbox's settings.
    pub(crate) async fn prepare(&self, initialized: Option<&Path>, more: &str) -> Result<()> {
        // The settings file is written last. If it is missing, an earlier initdb did not finish.
        if !self.data_dir.join(SETTINGS_FILE).is_file() {
            if self.data_dir.exists() {
                fs::remove_dir_all(self.data_dir).map_err(Error::io("remove", self.data_dir))?;
            }
            match initialized {
                Some(all) => self.copy_initialized(&all.join(&self.server.version)).await?,
                None => self.initialize().await?,
            }
            let path = self.data_dir.join("postgresql.conf");
            let file = OpenOptions::new().append(true).open(&path);
            file.and_then(|mut file| writeln!(file, "\ninclude '{SETTINGS_FILE}'"))
                .map_err(Error::io("write", &path))?;
            if self.login.is_some() {
                let rules = self.data_dir.join("pg_hba.conf");
                self.owner.write(&rules, login::RULES.as_bytes(), 0o600)?;
            }
        }
        let (path, text) = (
            self.data_dir.join(SETTINGS_FILE),
            settings(self.port, &self.socket_dir) + more,
        );
        self.owner.write(&path, text.as_bytes(), 0o600)
    }

    /// Copies a data directory that initdb has made before. The first time, it makes that directory.
    async fn copy_initialized(&self, made: &Path) -> Result<()> {
        if made.is_dir() {
            return self.copy_from(made);
        }
        self.initialize().await?;
        self.keep_as(made)
    }

    /// Makes the data directory, which must not exist, as a copy.
    pub(crate) fn copy_from(&self, kept: &Path) -> Result<()> {
        files::copy_dir(kept, self.data_dir)?;
        self.owner.give_all(self.data_dir)
    }

    /// Keeps a copy of the data directory of a server that is down. Others see all of the copy, or nothing.
    pub(crate) fn keep_as(&self, kept: &Path) -> Result<()> {
        let mut own = kept.as_os_str().to_owned();
        own.push(format!(".{}.{}", std::process::id(), self.port));
        files::copy_dir(self.data_dir, Path::new(&own))?;
        // If another process was faster, it has put the same content there.
        match fs::rename(&own, kept) {
            Err(error) if error.kind() == std::io::ErrorKind::DirectoryNotEmpty => {
                fs::remove_dir_all(&own).map_err(Error::io("remove", &own))
            }
            done => done.map_err(Error::io("rename", &own)),
        }
    }

    async fn initialize(&self) -> Result<()> {
        self.owner.make_dir(self.data_dir, 0o700)?;
        match self.initdb("C.UTF-8").await {
            // Machines that lack the locale C.UTF-8 have C.
            Err(Error::Program { output, .. }) if output.contains("locale") => self.initdb("C").await,
            other => other,
        }
    }

    async fn initdb(&self, locale: &str) -> Result<()> {
        let locale = format!("--locale={locale}");
        let mut initdb = self.server.command("initdb", self.owner);
        initdb.arg("--pgdata").arg(self.data_dir);
        initdb.args(["--username=postgres", "--encoding=UTF8", &locale, "--data-checksums"]);
        initdb.args(["--auth=trust", "--no-sync", "--no-instructions"]);
        process::run(&mut initdb).await.map(drop)
    }

    /// Starts the server. Fails if processes of an earlier one are still running.
    pub(crate) fn start(&self) -> Result<ProcessId> {
        if let Some(earlier) = self.processes().first() {
            let what = format!("PostgreSQL of {} still runs (process {})", self.node, earlier.pid);
            return Err(Error::Refused { what });
        }
        // No process works in the data directory, so these lock files are left from a killed server. By now the process
        // id in them may belong to another process. PostgreSQL would take that for the old server and refuse to start.
        files::remove_if_there(&self.data_dir.join("postmaster.pid"))?;
        files::remove_if_there(&self.socket_dir.join(format!(".s.PGSQL.{}.lock", self.port)))?;
        let mut postgres = self.server.command("postgres", self.owner);
        process::start(postgres.arg("-D").arg(self.data_dir), self.log, self.owner)
    }

    /// Waits until the server answers. Fails at once if its process ends.
    pub(crate) async fn wait_ready(&self, process: ProcessId) -> Result<()> {
        let not_ready = |problem: &str| Error::not_ready("PostgreSQL", self.node, problem, self.log);
        let mut schedule = Schedule::every(RETRY_DELAY).within(READY_MAX);
        while self.connect().await.is_err() {
            if !process.is_alive() {
                return Err(not_ready(ENDED));
            } else if !schedule.wait().await {
                let seconds = READY_MAX.as_secs();
                return Err(not_ready(&format!("did not accept connections within {seconds} s")));
            }
        }
        Ok(())
    }

    /// A session over the socket, which needs no password.
    async fn connect(&self) -> Result<Client> {
        let mut config = Config::new();
        config.host_path(&self.socket_dir).port(self.port).user("postgres");
        open(config, "postgres", self.node).await
    }

    /// Sets the password and creates the database, unless that is done.
    pub(crate) async fn create_database(&self, database: &str) -> Result<()> {
        let client = self.connect().await?;
        let fail = |error| statement_error(self.node, error);
        if let Some(Login { verifier, .. }) = self.login {
            let set = format!(
                "DO $do$ BEGIN IF EXISTS (SELECT FROM pg_authid WHERE rolname = 'postgres' AND rolpassword IS NULL) \
                 THEN ALTER ROLE postgres PASSWORD '{verifier}'; END IF; END $do$"
            );
            client.batch_execute(&set).await.map_err(fail)?;
        }
        let known = client
            .query_opt("SELECT 1 FROM pg_database WHERE datname = $1", &[&database])
            .await;
        if known.map_err(fail)?.is_none() {
            client
                .batch_execute(&format!("CREATE DATABASE \"{database}\""))
                .await
                .map_err(fail)?;
        }
        Ok(())
    }

    /// Shuts the server down in fast mode, and waits until it has ended.
    pub(crate) async fn stop(&self, process: ProcessId) -> Result<()> {
        self.end(process, Signal::INT, STOP_MAX).await
    }

    /// Ends the server at once, without a checkpoint. It removes its shared memory first, unless it does not answer.
    pub(crate) async fn quit(&self, process: ProcessId) -> Result<()> {
        match self.end(process, Signal::QUIT, ORPHANS_MAX).await {
            Err(Error::TimedOut { .. }) => self.kill_what_is_left().await,
            ended => ended,
        }
    }

    /// Sends SIGKILL to the postmaster, and waits until its children have noticed and ended.
    pub(crate) async fn kill(&self, process: ProcessId) -> Result<()> {
        // A process that is ending loses its working directory before it is gone, and `processes` no longer finds it.
        // So the postmaster is waited for separately.
        self.end(process, Signal::KILL, STOP_MAX).await?;
        match self.wait_for_orphans().await {
            Ok(()) => Ok(()),
            Err(_) => self.kill_what_is_left().await,
        }
    }

    /// Sends SIGKILL to every process that still works in the data directory, and waits until all have ended.
    pub(crate) async fn kill_what_is_left(&self) -> Result<()> {
        for process in self.processes() {
            process.signal(Signal::KILL)?;
        }
        self.wait_for_orphans().await
    }

    async fn wait_for_orphans(&self) -> Result<()> {
        let what = format!("the processes of PostgreSQL of {}", self.node);
        wait_for_end(&what, ORPHANS_MAX, || self.processes().is_empty()).await
    }

    /// The processes of the server, or of one that was killed before. Empty if there is no data directory.
    fn processes(&self) -> Vec<ProcessId> {
        fs::canonicalize(self.data_dir)
            .map(|data_dir| working_in(&data_dir))
            .unwrap_or_default()
    }

    async fn end(&self, process: ProcessId, signal: Signal, limit: Duration) -> Result<()> {
        process.signal(signal)?;
        process.wait_ended(&format!("PostgreSQL of {}", self.node), limit).await
    }
}

/// The directory of the Unix sockets. It is in the sandbox if the system's limit of 107 bytes for a socket's path
/// allows that, else in `/tmp`.
pub(crate) fn socket_dir(dir: &Path) -> PathBuf {
    const SOCKET_PATH_MAX: usize = 107;
    let inside = dir.join("s");
    // PostgreSQL keeps a lock file with a longer name, but only the socket's own name is limited.
    if inside.join(".s.PGSQL.65535").as_os_str().len() <= SOCKET_PATH_MAX {
        return inside;
    }
    PathBuf::from(format!(
        "/tmp/.synapse-{:016x}",
        fnv(dir.as_os_str().as_encoded_bytes())
    ))
}

/// FNV-1a hash: gives a long path or text a short name that is the same in every run.
pub(crate) fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// The settings of every server of a sandbox.
fn settings(port: u16, socket_dir: &Path) -> String {
    let socket_dir = socket_dir.display().to_string().replace('\'', "''");
    let socket_dir = format!("'{socket_dir}'");
    let lines = [
        ("unix_socket_directories", socket_dir.as_str()),
        ("listen_addresses", "'127.0.0.1'"),
        ("wal_level", "logical"),
        ("track_commit_timestamp", "on"),
        ("max_connections", "200"),
        ("max_wal_senders", "20"),
        ("max_replication_slots", "20"),
        ("max_prepared_transactions", "100"),
        ("fsync", "on"),
        ("wal_retrieve_retry_interval", "'50ms'"),
        ("timezone", "'UTC'"),
        ("log_timezone", "'UTC'"),
        ("log_line_prefix", "'%m [%p] %q%a@%d '"),
    ];
    let mut text = format!("# Written by synapsectl sandbox; ALTER SYSTEM overrides it.\nport = {port}\n");
    for (name, value) in lines {
        writeln!(text, "{name} = {value}").expect("writing to a string cannot fail");
    }
    text
}

#[cfg(test)]
mod tests;
