//! Base backups of this node's server.

use std::sync::Arc;
use std::time::SystemTime;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use schemars::JsonSchema;
use serde::Deserialize;
use synapse_backup_base::Kind;
use synapse_engine_context::config::ArchiveSection;

use super::Api;
use super::failure::Failure;
use crate::backups::{self, Backup, BackupStatus, Job};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct BackupRequest {
    /// Read every block, also where an earlier backup has it.
    #[serde(default)]
    full: bool,
}

pub(crate) async fn begin(
    State(api): State<Arc<Api>>,
    body: Result<Json<BackupRequest>, JsonRejection>,
) -> Result<Json<Job>, Failure> {
    let Json(BackupRequest { full }) = body.map_err(|error| Failure::usage(error.body_text()))?;
    section(&api)?;
    let kind = if full { Kind::Full } else { Kind::Auto };
    let begun = api.daemon.backups.begin(kind, SystemTime::now());
    begun
        .map(Json)
        .ok_or_else(|| Failure::refused("a backup is running").hint("`synapsectl backup status` shows how far it is"))
}

pub(crate) async fn status(State(api): State<Arc<Api>>) -> Result<Json<BackupStatus>, Failure> {
    section(&api)?;
    Ok(Json(api.daemon.backups.status()))
}

pub(crate) async fn list(State(api): State<Arc<Api>>) -> Result<Json<Vec<Backup>>, Failure> {
    let section = section(&api)?.clone();
    let listed = backups::on_own_thread(async move || backups::list(&api.daemon, &section).await).await;
    listed.map(Json).map_err(Failure::unreachable)
}

fn section(api: &Api) -> Result<&ArchiveSection, Failure> {
    let section = api.daemon.shared.config.archive.as_ref();
    section.ok_or_else(|| {
        Failure::refused("this node has no archive").hint("add [archive] to its configuration, and restart the daemon")
    })
}
