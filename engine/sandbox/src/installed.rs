//! Data directories that have the database, the daemon's role and the administrator's script already.
//!
//! Tests start hundreds of nodes, and a copy takes a third of the time of these steps. The directories are kept in
//! [`initialized`](crate::Options::initialized).

use std::path::Path;

use crate::error::Result;
use crate::node::Node;
use crate::postgres::{Postgres, fnv};
use crate::query::{connect, statement_error};
use crate::role;

/// What is known of a node's database before its server starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Database {
    /// It may be missing, or have the objects of another version.
    Unknown,
    /// This daemon's script has just run in it.
    Installed,
}

impl Node<'_> {
    /// Makes the data directory from the one that is kept for this server and this script. The first time, it makes and
    /// keeps that one. It does nothing for a daemon that installs its objects itself, or that prints no script.
    pub(crate) async fn copy_installed(&self, all: &Path) -> Result<Database> {
        if self.record.role == role::SUPERUSER {
            return Ok(Database::Unknown);
        }
        let Ok(script) = self.engine().admin_script().await else {
            return Ok(Database::Unknown);
        };
        let contents = [&self.sandbox.record.database, role::SQL, &script].join("\n");
        let kept = all.join(format!("{}-{:016x}", self.record.pg_version, fnv(contents.as_bytes())));
        self.with_postgres(async |postgres| {
            if kept.is_dir() {
                return postgres.copy_from(&kept);
            }
            postgres.prepare(Some(all), "").await?;
            self.install(postgres, &script).await?;
            postgres.keep_as(&kept)
        })
        .await?;
        Ok(Database::Installed)
    }

    /// Starts the server, makes the database and the role, runs the script, and stops the server.
    async fn install(&self, postgres: &Postgres<'_>, script: &str) -> Result<()> {
        let (name, database) = (&self.record.name, &self.sandbox.record.database);
        let process = postgres.start()?;
        postgres.wait_ready(process).await?;
        postgres.create_database(database).await?;
        let client = connect(self.record.postgres_port, database, name).await?;
        let made = role::make(&client, script).await;
        made.map_err(|error| statement_error(name, error))?;
        drop(client);
        postgres.stop(process).await
    }
}
