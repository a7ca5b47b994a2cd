//! A server that is restored to be read once.

use std::collections::VecDeque;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use synapse_backup_catalog::target::{Moment, Target};
use synapse_backup_restore::{Action, Durability, Options, shell};
use synapse_bin_console::narrate;
use synapse_engine_identity::CellName;
use synapse_shard_cells::commit_stored;
use synapse_shard_twophase::Id;
use tokio_postgres::{Client, NoTls};

use crate::Archives;
use crate::archives::Chosen;
use crate::partial::require_whole;
use crate::server::ROLE;
use crate::survey::{Overview, Stop, Stops, Survey, Until};

/// It only names the socket.
const PORT: u16 = 5432;
const STOP_WITHIN: Duration = Duration::from_secs(30);
const SUPERUSER: &str = "SELECT rolname::text FROM pg_roles WHERE rolsuper AND rolcanlogin ORDER BY oid LIMIT 1";
const SHOW_DIGESTS: &str = "SET synapse.ddl = 'ignore'; GRANT SELECT ON synapse.digests TO PUBLIC; \
    GRANT EXECUTE ON FUNCTION synapse.spell_served TO PUBLIC";

/// It is stopped and removed when this is dropped.
pub(crate) struct Scratch(PathBuf);

/// The servers that have the old rows, `main` first. Each is restored when it is asked for, so the disk has one at a time.
pub(crate) struct Scratches {
    directory: PathBuf,
    /// Whether they are all cells.
    pub(crate) are_cells: bool,
    /// With several cells each has the branches that it has to commit.
    left: VecDeque<(Chosen, Option<Vec<Id>>)>,
}

impl Scratches {
    pub(crate) async fn plan(
        archives: &Archives,
        (at, cell): (Moment, Option<CellName>),
        within: &Path,
    ) -> anyhow::Result<Scratches> {
        let directory = std::path::absolute(within)?.join(format!("synapse-{:08x}", rand::random::<u32>()));
        let options = Options {
            durability: Durability::Fast,
            tablespaces: Some(directory.join("scratch_tablespaces")),
            ..Options::new(Target::Latest, directory.clone())
        };
        let promoted = Options {
            action: Action::Promote,
            ..options.clone()
        };
        if let Some(cell) = cell {
            let left = [(archives.choose_in(cell, at, promoted).await?, Some(Vec::new()))].into();
            return Ok(Scratches {
                directory,
                are_cells: false,
                left,
            });
        }
        let left: VecDeque<_> = match Survey::take(archives, (&Until::Time(at), None), &promoted).await? {
            None => [(archives.choose(Some(at), options).await?, None)].into(),
            Some(survey) => {
                let Stops(all) = survey.stops(archives, &promoted).await?;
                let (stops, chosen): (Vec<Stop>, Vec<Chosen>) = all.into_iter().unzip();
                narrate(Overview(&stops).to_string().trim_end());
                chosen
                    .into_iter()
                    .zip(stops.into_iter().map(|it| Some(it.commits)))
                    .collect()
            }
        };
        let are_cells = left.iter().all(|it| it.1.is_some());
        Ok(Scratches {
            directory,
            are_cells,
            left,
        })
    }

    /// The one before must have been dropped.
    pub(crate) async fn next(&mut self, login: (&str, &str)) -> anyhow::Result<Option<(Scratch, Client)>> {
        let Some((chosen, commits)) = self.left.pop_front() else {
            return Ok(None);
        };
        let (scratch, owner) = Scratch::restore(&chosen, self.directory.clone(), login).await?;
        require_whole(&owner).await.with_context(|| chosen.url.to_string())?;
        if let Some(commits) = commits {
            let role = chosen.nameplate.as_ref().map_or(ROLE, |it| &it.outline.role);
            let superuser = scratch
                .connect((role, login.1))
                .await?
                .query_one(SUPERUSER, &[])
                .await?;
            let session = scratch.connect((superuser.try_get(0)?, login.1)).await?;
            session.batch_execute("SET default_transaction_read_only = off").await?;
            synapse_engine_setup::roll_back_parts(&session).await?;
            commit_stored(&session, &commits).await?;
            session.batch_execute(SHOW_DIGESTS).await?;
        }
        Ok(Some((scratch, owner)))
    }
}

impl Scratch {
    /// Only the directory's owner can reach its socket, so it asks for no password.
    async fn restore(chosen: &Chosen, directory: PathBuf, login: (&str, &str)) -> anyhow::Result<(Scratch, Client)> {
        let obstacles = &chosen.restore.plan().obstacles;
        ensure!(
            obstacles.is_empty(),
            "{}; hint: --scratch names another directory",
            obstacles.join("; ")
        );
        if let Some(file) = chosen.restore.plan().damaged.first() {
            bail!("in the backup, {file}; hint: restore it with pitr-restore, and name that server in --from");
        }
        narrate(&format!("restoring {} into {}", chosen.url, directory.display()));
        let scratch = Scratch(directory.clone());
        chosen.write().await?;
        let (rules, owner) = (directory.join("scratch_hba.conf"), directory.metadata()?);
        std::fs::write(&rules, "local all all trust\n")?;
        std::os::unix::fs::chown(&rules, Some(owner.uid()), Some(owner.gid()))?;
        let [socket, rules] = [&directory, &rules].map(|path| shell(&path.display().to_string()));
        let alone = format!(
            "-p {PORT} -k {socket} -c listen_addresses='' -c hba_file={rules} -c hot_standby=on -c ssl=off -c logging_collector=off \
             -c shared_buffers=128MB -c huge_pages=off"
        );
        chosen.start(&directory, alone, login.0).await?;
        let client = scratch.connect(login).await?;
        Ok((scratch, client))
    }

    async fn connect(&self, (user, database): (&str, &str)) -> anyhow::Result<Client> {
        let mut config = tokio_postgres::Config::new();
        config.host_path(&self.0).port(PORT).user(user).dbname(database);
        let (client, connection) = config
            .connect(NoTls)
            .await
            .context("cannot connect to the restored server")?;
        tokio::spawn(connection);
        Ok(client)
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
