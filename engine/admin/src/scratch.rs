//! A server that is restored to be read once.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use rustix::process::{Pid, Signal, kill_process};
use synapse_backup_catalog::target::{Moment, Target};
use synapse_backup_restore::{Durability, Options, shell};
use synapse_bin_console::narrate;
use tokio_postgres::{Client, NoTls};

use crate::Archives;

/// It only names the socket.
const PORT: u16 = 5432;
const STOP_WITHIN: Duration = Duration::from_secs(30);

/// It is stopped and removed when this is dropped.
pub(crate) struct Scratch(PathBuf);

impl Scratch {
    /// Only the directory's owner can reach its socket, so it asks for no password.
    pub(crate) async fn restore(
        archives: &Archives,
        at: Moment,
        within: &Path,
        (user, database): (&str, &str),
    ) -> anyhow::Result<(Scratch, Client)> {
        let directory = std::path::absolute(within)?.join(format!("synapse-{:08x}", rand::random::<u32>()));
        let options = Options {
            durability: Durability::Fast,
            tablespaces: Some(directory.join("scratch_tablespaces")),
            ..Options::new(Target::Latest, directory.clone())
        };
        let chosen = archives.choose(Some(at), options).await?;
        let obstacles = &chosen.restore.plan().obstacles;
        ensure!(
            obstacles.is_empty(),
            "{}; hint: --scratch names another directory",
            obstacles.join("; ")
        );
        narrate(&format!("restoring {} into {}", chosen.url, directory.display()));
        let scratch = Scratch(directory.clone());
        chosen.write().await?;
        let (rules, owner) = (directory.join("scratch_hba.conf"), directory.metadata()?);
        std::fs::write(&rules, "local all all trust\n")?;
        std::os::unix::fs::chown(&rules, Some(owner.uid()), Some(owner.gid()))?;
        let [socket, rules] = [&directory, &rules].map(|path| shell(&path.display().to_string()));
        let alone = format!(
            "-p {PORT} -k {socket} -c listen_addresses='' -c hba_file={rules} -c hot_standby=on -c ssl=off -c shared_buffers=128MB -c huge_pages=off"
        );
        chosen.start(&directory, alone, user).await?;
        let mut config = tokio_postgres::Config::new();
        config.host_path(&directory).port(PORT).user(user).dbname(database);
        let (client, connection) = config
            .connect(NoTls)
            .await
            .context("cannot connect to the restored server")?;
        tokio::spawn(connection);
        Ok((scratch, client))
    }
}

impl Drop for Scratch {
    #[expect(
        clippy::disallowed_methods,
        reason = "the command ends with this, and nothing else runs"
    )]
    fn drop(&mut self) {
        let file = self.0.join("postmaster.pid");
        let pid = std::fs::read_to_string(&file)
            .ok()
            .and_then(|it| Pid::from_raw(it.lines().next()?.parse().ok()?));
        if pid.is_some_and(|pid| kill_process(pid, Signal::QUIT).is_ok()) {
            let began = Instant::now();
            while file.exists() && began.elapsed() < STOP_WITHIN {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        if let Err(error) = std::fs::remove_dir_all(&self.0)
            && self.0.exists()
        {
            narrate(&format!("cannot remove {}: {error}", self.0.display()));
        }
    }
}
