//! Base backups of this node's server.

use std::sync::Arc;
use std::time::SystemTime;

use axum::Json;
use schemars::JsonSchema;
use serde::Deserialize;
use synapse_backup_base::Kind;
use synapse_engine_context::config::ArchiveSection;

use super::failure::Failure;
use crate::backups::{self, Backup, BackupStatus, Job};
use crate::daemon::Daemon;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct BackupRequest {
    /// Read every block, also where an earlier backup has it.
    #[serde(default)]
    full: bool,
}

pub(crate) async fn begin(daemon: Arc<Daemon>, BackupRequest { full }: BackupRequest) -> Result<Json<Job>, Failure> {
    section(&daemon)?;
    let kind = if full { Kind::Full } else { Kind::Auto };
    let begun = daemon.backups.begin(kind, SystemTime::now());
    begun
        .map(Json)
        .ok_or_else(|| Failure::refused("a backup is running").hint("`synapsectl backup status` shows how far it is"))
}

pub(crate) async fn status(daemon: Arc<Daemon>) -> Result<Json<BackupStatus>, Failure> {
    section(&daemon)?;
    Ok(Json(daemon.backups.status()))
}

pub(crate) async fn list(daemon: Arc<Daemon>) -> Result<Json<Vec<Backup>>, Failure> {
    let section = section(&daemon)?.clone();
    let listed = backups::on_own_thread(async move || backups::list(&daemon, &section).await).await;
    listed.map(Json).map_err(Failure::unreachable)
}

fn section(daemon: &Daemon) -> Result<&ArchiveSection, Failure> {
    let section = daemon.shared.config.archive.as_ref();
    section.ok_or_else(|| {
        Failure::refused("this node has no archive").hint("add [archive] to its configuration, and restart the daemon")
    })
}
