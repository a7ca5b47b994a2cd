//! Data directories that have the database, the daemon's role and the administrator's script already.
//!
//! Tests start hundreds of nodes, and a copy takes a third of the time of these steps. The directories are kept in
//! [`initialized`](crate::Options::initialized).

use std::path::Path;

use crate::error::Result;
use crate::node::Node;
use crate::postgres::fnv;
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
    /// keeps that one. It does nothing for a daemon that installs its objects itself, or that prints no script, and
    /// for a sandbox with a password.
    pub(crate) async fn copy_installed(&self, all: &Path) -> Result<Database> {
        if self.record.role == role::SUPERUSER || self.sandbox.record.login.is_some() {
            return Ok(Database::Unknown);
        }
        let Ok(script) = self.engine().admin_script().await else {
            return Ok(Database::Unknown);
        };
        let contents = [&self.sandbox.record.database, role::SQL, &script].join("\n");
        let kept = all.join(format!("{}-{:016x}", self.record.pg_version, fnv(contents.as_bytes())));
        let (postgres, database) = (self.postgres(), &self.sandbox.record.database);
        if kept.is_dir() {
            postgres.copy_from(&kept)?;
            return Ok(Database::Installed);
        }
        postgres.prepare(Some(all), "").await?;
        let process = postgres.start()?;
        postgres.wait_ready(process).await?;
        postgres.create_database(database).await?;
        role::make(self.record, database, &script).await?;
        postgres.stop(process).await?;
        postgres.keep_as(&kept)?;
        Ok(Database::Installed)
    }
}
