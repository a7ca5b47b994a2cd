use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use synapse_backup_archive::Archive;
use synapse_backup_catalog::target::Target;
use synapse_backup_restore::{Action, Durability, Options, Restore, Timeline, shell};
use synapse_bin_backup::{Place, server_programs, starting};
use synapse_bin_console::Progress;
use tokio::process::Command;

/// The port only determines the socket's name. The socket is in a directory of its own.
const PORT: &str = "5432";
/// A directory within the data directory that the server itself ignores.
const TABLESPACES: &str = "drill_tablespaces";

/// Restores the latest state into a new directory and starts a server on it that nobody else can reach. `pg_amcheck`
/// checks every table and index. Then everything is removed. The result is returned as text.
pub(super) async fn run(
    archive: &Archive,
    place: &Place,
    directory: &Path,
    (timeline, bin): (Timeline, Option<PathBuf>),
) -> anyhow::Result<String> {
    let directory = std::path::absolute(directory)?;
    if directory.exists() {
        bail!(
            "{} exists; hint: name a new directory: it is removed after the drill",
            directory.display()
        );
    }
    let options = Options {
        action: Action::Promote,
        restore_command: Some(place.restore_command()?),
        durability: Durability::Fast,
        timeline,
        // The original tablespace directories may be in use, and everything is to be removed together.
        tablespaces: Some(directory.join(TABLESPACES)),
        ..Options::new(Target::Latest, directory.clone())
    };
    let bin = server_programs(bin.as_deref(), archive.identity().major)?;
    let restore = Restore::prepare(archive, options).await?;
    let late: Vec<PathBuf> = restore
        .late_tablespaces()
        .filter(|place| !place.exists())
        .map(Path::to_owned)
        .collect();
    let progress = Progress::new("restoring");
    let restored = restore.carry_out(&|_| {}).await;
    progress.end();
    restored?;
    // Only the owner can enter the socket's directory, so no password is needed.
    let host_based = directory.join("drill_hba.conf");
    std::fs::write(&host_based, "local all all trust\n").context("cannot write drill_hba.conf")?;
    let owner = std::fs::metadata(&directory)?;
    std::os::unix::fs::chown(&host_based, Some(owner.uid()), Some(owner.gid()))?;
    let [socket, host_based] = [&directory, &host_based].map(|path| shell(&path.display().to_string()));
    // The original's key, log directory and memory may not be there for this server.
    let alone = format!(
        "-p {PORT} -k {socket} -c listen_addresses='' -c hba_file={host_based} -c ssl=off -c logging_collector=off \
         -c shared_buffers=128MB -c huge_pages=off"
    );
    let reached = restore.start(&starting(bin.clone(), &directory, alone), &|_| {}).await;
    let checked = match &reached {
        Ok(_) => check(&bin, &directory).await,
        Err(_) => Ok(false),
    };
    let stopped = as_owner(&bin.join("pg_ctl"), &directory)?
        .args(["stop", "-s", "-w", "-m", "immediate", "-D"])
        .arg(&directory)
        .status()
        .await;
    let reached = reached?;
    let checked = checked?;
    if !stopped.context("cannot run pg_ctl")?.success() {
        bail!("the restored server does not stop; it is in {}", directory.display());
    }
    for made in late.iter().chain([&directory]) {
        std::fs::remove_dir_all(made).with_context(|| format!("cannot remove {}", made.display()))?;
    }
    let found = match checked {
        true => "pg_amcheck found nothing",
        false => "pg_amcheck is not installed, so the tables were not checked",
    };
    Ok(format!("restored up to {} and started: {found}", reached.end))
}

/// Runs `pg_amcheck` if it is installed. Returns whether it is; if it finds a problem, that is an error.
async fn check(bin: &Path, directory: &Path) -> anyhow::Result<bool> {
    let program = bin.join("pg_amcheck");
    if !program.exists() {
        return Ok(false);
    }
    let output = as_owner(&program, directory)?
        .args([
            "--all",
            "--install-missing",
            "--username=postgres",
            "--no-password",
            "--port",
            PORT,
            "--host",
        ])
        .arg(directory)
        .output()
        .await
        .context("cannot run pg_amcheck")?;
    if !output.status.success() {
        let said = [output.stdout, output.stderr].concat();
        bail!(
            "pg_amcheck: {}\nthe restored server is left in {}",
            String::from_utf8_lossy(&said).trim(),
            directory.display()
        );
    }
    Ok(true)
}

/// A command that runs as the owner of the server's files.
fn as_owner(program: &Path, directory: &Path) -> anyhow::Result<Command> {
    let owner = std::fs::metadata(directory)?;
    let mut command = Command::new(program);
    command.current_dir("/");
    if rustix::process::geteuid().is_root() {
        command.uid(owner.uid()).gid(owner.gid());
    }
    Ok(command)
}
