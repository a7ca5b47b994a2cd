//! A PostgreSQL server without SynapseDB, created in the same way as a sandbox's servers.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::Instant;

use crate::owner::Owner;
use crate::settings::{SANDBOX, TUNED};
use crate::sql;

/// The longest time from the start to the first connection.
const READY_MAX: Duration = Duration::from_secs(60);
/// The pause between two attempts to connect to a server that is starting.
const TRY_EVERY: Duration = Duration::from_millis(20);

/// A running server. It is stopped and its data are removed when this value is dropped.
#[derive(Debug)]
pub(crate) struct PlainServer {
    pub(crate) port: u16,
    pub(crate) data_dir: PathBuf,
    /// The directory of its Unix socket.
    pub(crate) socket_dir: PathBuf,
    postmaster: Child,
}

impl PlainServer {
    /// Creates and starts a server in `dir`, which must not exist, with an empty database.
    pub(crate) async fn start(dir: &Path, bin: &Path) -> anyhow::Result<PlainServer> {
        PlainServer::start_with(dir, bin, &[]).await
    }

    /// As [`PlainServer::start`], with further settings.
    pub(crate) async fn start_with(dir: &Path, bin: &Path, more: &[(&str, &str)]) -> anyhow::Result<PlainServer> {
        let server = PlainServer::launch(dir, bin, more, initdb)?;
        sql::run(
            &until_ready(server.port, "postgres").await?,
            &[format!("CREATE DATABASE {}", sql::DATABASE)],
        )
        .await?;
        Ok(server)
    }

    /// Starts a physical standby of this server in `dir`.
    pub(crate) async fn standby(&self, dir: &Path, bin: &Path) -> anyhow::Result<PlainServer> {
        let primary = format!("host=127.0.0.1 port={} user=postgres", self.port);
        let copy = |bin: &Path, data_dir: &Path, owner: Owner| {
            let mut command = Command::new(bin.join("pg_basebackup"));
            owner.apply(
                command
                    .args(["-R", "-c", "fast", "-d", &primary, "-D"])
                    .arg(data_dir)
                    .current_dir("/"),
            );
            anyhow::ensure!(command.status()?.success(), "pg_basebackup failed");
            Ok(())
        };
        let standby = PlainServer::launch(dir, bin, &[("primary_conninfo", &primary)], copy)?;
        until_ready(standby.port, "postgres").await.map(|_| standby)
    }

    fn launch(
        dir: &Path,
        bin: &Path,
        more: &[(&str, &str)],
        fill: impl FnOnce(&Path, &Path, Owner) -> anyhow::Result<()>,
    ) -> anyhow::Result<PlainServer> {
        let owner = Owner::detect()?;
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        owner.give(dir)?;
        let data_dir = dir.join("pgdata");
        fill(bin, &data_dir, owner)?;
        let port = free_port()?;
        let path = data_dir.join("postgresql.auto.conf");
        fs::write(&path, configuration(port, dir, more)).with_context(|| format!("cannot write {}", path.display()))?;
        let log = File::create(dir.join("postgres.log")).context("cannot create the server's log")?;
        let mut command = Command::new(bin.join("postgres"));
        command.arg("-D").arg(&data_dir).current_dir("/").stdin(Stdio::null());
        // The server has its own process group, so that an interrupt from the terminal only reaches this program.
        command.stdout(log.try_clone()?).stderr(log).process_group(0);
        owner.apply(&mut command);
        let postmaster = command.spawn().context("cannot start postgres")?;
        Ok(PlainServer {
            port,
            data_dir,
            socket_dir: dir.to_owned(),
            postmaster,
        })
    }
}

/// Connects to a server or a pool that is starting.
pub(crate) async fn until_ready(port: u16, database: &str) -> anyhow::Result<tokio_postgres::Client> {
    let deadline = Instant::now() + READY_MAX;
    loop {
        match sql::connect(port, database).await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(TRY_EVERY).await,
            connected => return connected,
        }
    }
}

impl Drop for PlainServer {
    fn drop(&mut self) {
        // An immediate shutdown is enough, because the data are thrown away.
        let pid = i32::try_from(self.postmaster.id()).ok().and_then(Pid::from_raw);
        let signalled = pid.is_some_and(|pid| kill_process(pid, Signal::QUIT).is_ok());
        if signalled && let Err(error) = self.postmaster.wait() {
            eprintln!("cannot wait for PostgreSQL on port {}: {error}", self.port);
        }
    }
}

fn initdb(bin: &Path, data_dir: &Path, owner: Owner) -> anyhow::Result<()> {
    let mut command = Command::new(bin.join("initdb"));
    command.arg("--pgdata").arg(data_dir).args([
        "--username=postgres",
        "--encoding=UTF8",
        "--locale=C.UTF-8",
        "--data-checksums",
        "--auth=trust",
        "--no-sync",
        "--no-instructions",
    ]);
    command.current_dir("/").stdin(Stdio::null());
    owner.apply(&mut command);
    let output = command.output().context("cannot run initdb")?;
    anyhow::ensure!(
        output.status.success(),
        "initdb failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

fn configuration(port: u16, socket_dir: &Path, more: &[(&str, &str)]) -> String {
    let mut text = format!("port = {port}\nunix_socket_directories = '{}'\n", socket_dir.display());
    for (name, value) in SANDBOX.iter().chain(TUNED).chain(more) {
        writeln!(text, "{name} = '{value}'").expect("writing to a string cannot fail");
    }
    text
}

/// A port on which nothing listens at the moment.
pub(crate) fn free_port() -> anyhow::Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("no free port")?;
    Ok(listener.local_addr()?.port())
}
