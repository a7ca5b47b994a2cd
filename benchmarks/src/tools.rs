//! The programs that archive and restore, as shell commands: ours, and pgBackRest with its configuration.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use postgres_protocol::escape::escape_literal;

use crate::owner::Owner;
use crate::plain::PlainServer;
use crate::run::Session;
use crate::{account, sql};

/// How many processes or threads each side may use for compression.
pub(crate) const JOBS: u32 = 2;

/// Quotes a path for a shell command.
pub(crate) fn word(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}

/// Creates a directory that belongs to the servers' user.
pub(crate) fn directory(path: PathBuf) -> anyhow::Result<PathBuf> {
    fs::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
    Owner::detect()?.give(&path)?;
    Ok(path)
}

/// Bytes of all files below a directory.
pub(crate) fn bytes_below(directory: &Path) -> anyhow::Result<u64> {
    let mut bytes = 0;
    let entries = fs::read_dir(directory).with_context(|| format!("cannot list {}", directory.display()))?;
    for entry in entries {
        let entry = entry?;
        let meta = entry.metadata()?;
        bytes += if meta.is_dir() {
            bytes_below(&entry.path())?
        } else {
            meta.len()
        };
    }
    Ok(bytes)
}

/// Copies of `wal-archive` and `pitr-restore` that the servers' user can run, and an archive for them.
#[derive(Clone, Debug)]
pub(crate) struct Ours {
    programs: PathBuf,
    pub(crate) archive: PathBuf,
}

impl Ours {
    /// Creates an empty archive of this name. The programs are copied from this program's directory.
    pub(crate) fn new(session: &Session<'_>, label: &str) -> anyhow::Result<Ours> {
        let programs = session.place("programs");
        if !programs.exists() {
            directory(programs.clone())?;
            let built = std::env::current_exe().context("cannot find the running program")?;
            for name in ["wal-archive", "pitr-restore"] {
                let from = built.with_file_name(name);
                fs::copy(&from, programs.join(name))
                    .with_context(|| format!("cannot copy {}; hint: make programs", from.display()))?;
            }
        }
        let archive = directory(session.place(&format!("{label}-ours")))?;
        Ok(Ours { programs, archive })
    }

    /// A shell command that calls `wal-archive`.
    pub(crate) fn wal_archive(&self, command: &str) -> String {
        self.call("wal-archive", command)
    }

    /// A shell command that calls `pitr-restore` with these arguments.
    pub(crate) fn pitr_restore(&self, arguments: &str) -> String {
        self.call("pitr-restore", arguments)
    }

    fn call(&self, program: &str, rest: &str) -> String {
        let url = word(Path::new(&format!("file://{}", self.archive.display())));
        // A subcommand comes before its options.
        let (program, rest) = (word(&self.programs.join(program)), rest.trim());
        match rest.split_once(' ').filter(|_| !rest.starts_with('-')) {
            Some((command, rest)) => format!("{program} {command} --store {url} {rest}"),
            None => format!("{program} --store {url} {rest}"),
        }
    }
}

/// pgBackRest for one server, with its own repository.
#[derive(Clone, Debug)]
pub(crate) struct BackRest {
    config: PathBuf,
    pub(crate) repository: PathBuf,
}

impl BackRest {
    /// Creates an empty repository of this name for a running server.
    pub(crate) async fn new(session: &Session<'_>, label: &str, server: &PlainServer) -> anyhow::Result<BackRest> {
        let home = directory(session.place(&format!("{label}-pgbackrest")))?;
        let repository = directory(home.join("repository"))?;
        for name in ["spool", "lock", "log"] {
            directory(home.join(name))?;
        }
        let (config, place) = (home.join("pgbackrest.conf"), home.display());
        let text = format!(
            "[global]\nrepo1-path={place}/repository\nrepo1-retention-full=9\nspool-path={place}/spool\nlock-path={place}/lock\n\
             log-path={place}/log\nlog-level-console=warn\nlog-level-file=off\ncompress-type=zst\nprocess-max={JOBS}\n\
             archive-async=y\nstart-fast=y\n\n\
             [main]\npg1-path={}\npg1-port={}\npg1-socket-path={}\npg1-user=postgres\n",
            server.data_dir.display(),
            server.port,
            server.socket_dir.display()
        );
        fs::write(&config, text).with_context(|| format!("cannot write {}", config.display()))?;
        let backrest = BackRest { config, repository };
        let create = backrest.call("stanza-create");
        account::run(&session.raw, &format!("{label}-stanza"), &create).await?;
        Ok(backrest)
    }

    /// A shell command that calls `pgbackrest`.
    pub(crate) fn call(&self, command: &str) -> String {
        format!("pgbackrest --config={} --stanza=main {command}", word(&self.config))
    }
}

/// Makes a running server with `archive_mode = on` archive with this command, and waits until it has archived
/// everything that it has written so far.
pub(crate) async fn archive_with(server: &PlainServer, command: &str) -> anyhow::Result<()> {
    let client = sql::connect(server.port, sql::DATABASE).await?;
    let set = format!("ALTER SYSTEM SET archive_command = {}", escape_literal(command));
    sql::run(&client, &[set.as_str(), "SELECT pg_reload_conf()"]).await?;
    archived(server).await
}

/// How long the server may take to archive what it has written.
const ARCHIVED_MAX: std::time::Duration = std::time::Duration::from_secs(600);
/// The pause between two checks.
const LOOK_EVERY: std::time::Duration = std::time::Duration::from_millis(100);

/// Ends the segment that is being written and waits until the server has archived it.
pub(crate) async fn archived(server: &PlainServer) -> anyhow::Result<()> {
    let client = sql::connect(server.port, sql::DATABASE).await?;
    // A segment without a new record is not ended by the switch, so this writes one.
    sql::run(&client, &["SELECT pg_logical_emit_message(true, 'benchmark', 'end')"]).await?;
    let last = sql::value(&client, "SELECT pg_walfile_name(pg_switch_wal())").await?;
    let done = format!("SELECT (coalesce(last_archived_wal, '') >= '{last}')::text FROM pg_stat_archiver");
    let deadline = tokio::time::Instant::now() + ARCHIVED_MAX;
    while sql::value(&client, &done).await? != "true" {
        anyhow::ensure!(
            tokio::time::Instant::now() < deadline,
            "the server has not archived {last} after {} s: see its log in {}",
            ARCHIVED_MAX.as_secs(),
            server.socket_dir.display()
        );
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Ok(())
}
