//! Brings back the first server of a cluster that has lost all nodes.

use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use postgres_protocol::escape::escape_literal;
use synapse_backup_catalog::target::{Moment, Target};
use synapse_backup_restore::{Action, Duties, Options, shell};
use synapse_engine_context::sql::has_table;
use synapse_engine_node::restore_cells;
use synapse_engine_setup::{Promoted, admin_script, role_script};
use synapse_wal_client::{Dsn, Endpoint};

use crate::archives::Chosen;
use crate::server::{ROLE, connect};
use crate::{Archives, Origin, Setting, Wanted};

/// A file in the data directory, from its restore until the node has its configuration. It names the end of the recovery.
const UNFINISHED: &str = "synapse_restore";

/// A restore with its plan.
pub struct Recovery {
    archives: Archives,
    chosen: Chosen,
    directory: PathBuf,
}

impl Recovery {
    /// # Errors
    /// If no archive reaches that moment, or the latest one.
    pub async fn look(archives: Archives, at: Option<Moment>, directory: &Path) -> anyhow::Result<Recovery> {
        let directory = std::path::absolute(directory)?;
        let options = Options {
            action: Action::Promote,
            duties: Duties::Keep,
            ..Options::new(Target::Latest, directory.clone())
        };
        let chosen = archives.choose(at, options).await?;
        Ok(Recovery {
            archives,
            chosen,
            directory,
        })
    }

    /// What would be restored.
    #[must_use]
    pub fn plan(&self) -> synapse_backup_restore::Plan {
        let mut plan = self.chosen.restore.plan().clone();
        if self.is_written() {
            plan.obstacles.clear();
        }
        plan
    }

    /// For the audit log. The store's address may hold a secret.
    #[must_use]
    pub fn summary(&self) -> serde_json::Value {
        let Chosen { nameplate, restore, .. } = &self.chosen;
        serde_json::json!({
            "folder": nameplate.as_ref().map(|it| &it.folder),
            "end": restore.plan().end.to_string(),
            "last_commit": restore.last().map(|it| Moment(it).to_string()),
        })
    }

    fn mark(&self) -> String {
        format!("{} {}", self.chosen.url, self.chosen.restore.plan().end)
    }

    fn is_written(&self) -> bool {
        std::fs::read_to_string(self.directory.join(UNFINISHED)).is_ok_and(|it| it == self.mark())
    }

    /// Restores and starts the server, and removes the old node from it. Returns what [`crate::Provision`] goes on with.
    ///
    /// # Errors
    /// If a step fails. It can be run again.
    pub async fn carry_out(&self, mut wanted: Wanted) -> anyhow::Result<(Wanted, Origin)> {
        let outline = self.chosen.nameplate.as_ref().map(|it| it.outline.clone());
        if let Some(outline) = &outline {
            wanted.admin = wanted.admin.with_database(&outline.database.name);
        }
        if !self.is_written() {
            self.chosen.write().await?;
            std::fs::write(self.directory.join(UNFINISHED), self.mark()).context("cannot write into --pgdata")?;
        }
        let client = self.start(&wanted.admin).await?;
        if has_table(&client, "synapse.node").await? && !has_table(&client, "synapse_restored.state").await? {
            // The backup may be of an earlier release.
            let role = outline.as_ref().map_or(ROLE, |it| &it.role);
            synapse_engine_setup::roll_back_parts(&client).await?;
            client
                .batch_execute(&(role_script(role) + &admin_script(role)))
                .await
                .map_err(synapse_engine_node::Error::from)?;
        }
        let restored = restore_cells(std::slice::from_ref(&wanted.admin), Promoted::Unchanged, true).await?;
        let cell = restored.cells.first().filter(|_| restored.done);
        let cell = cell.with_context(|| restored.obstacles.join("; "))?;
        let mut settings = vec![Setting::new("replication", "max-nodes", cell.max_nodes)];
        if self.chosen.url != self.archives.store {
            wanted.archive.get_or_insert_with(|| self.archives.store.clone());
        }
        if let Some(path) = self.archives.key_file.as_ref().filter(|_| wanted.archive.is_some()) {
            settings.push(Setting::new(
                "archive",
                "key-file",
                std::path::absolute(path)?.display().to_string(),
            ));
        }
        wanted.settings.splice(..0, settings);
        Ok((wanted, Origin::Own(outline)))
    }

    /// From now on the directory is a node's, and no restore goes on in it.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn finish(&self) -> anyhow::Result<()> {
        std::fs::remove_file(self.directory.join(UNFINISHED)).context("cannot write into --pgdata")
    }

    /// The server listens where `admin` looks for it.
    async fn start(&self, admin: &Dsn) -> anyhow::Result<tokio_postgres::Client> {
        let mut settings = vec![("port", admin.port().to_string())];
        if let [Endpoint::Unix { directory, .. }] = &admin.endpoints()[..] {
            settings.push(("unix_socket_directories", directory.display().to_string()));
        }
        if connect(admin).await.is_err() {
            let options = settings
                .iter()
                .map(|(name, value)| format!(" -c {name}={}", shell(value)));
            self.chosen
                .start(&self.directory, options.collect(), admin.user())
                .await?;
        }
        let client = connect(admin).await?;
        let row = client
            .query_one("SELECT current_setting('data_directory'), pg_is_in_recovery()", &[])
            .await?;
        let same = Path::new(row.get::<_, &str>(0)).canonicalize().ok() == self.directory.canonicalize().ok();
        ensure!(
            same,
            "another server answers at --admin-dsn; hint: name a free port there"
        );
        ensure!(
            !row.get::<_, bool>(1),
            "the server still recovers; hint: run this again later"
        );
        for (name, value) in settings {
            client
                .batch_execute(&format!("ALTER SYSTEM SET {name} = {}", escape_literal(&value)))
                .await?;
        }
        Ok(client)
    }
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "archive     {}\n{}", self.chosen.url, self.plan())
    }
}
