//! The archive's side of a restore point of all cells.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use synapse_backup_catalog::Point;
use synapse_shard_cells::{ArchiveError, Archiver, RestorePoint};
use synapse_wal_types::{Lsn, PgTimestamp};

use crate::backups::{open, until_received};
use crate::daemon::Daemon;

impl Archiver for Daemon {
    fn can_restore(&self) -> bool {
        self.backups.status().age_seconds.is_some() && self.archived.borrow().error.is_none()
    }

    fn until_archived(self: Arc<Self>, end: Lsn) -> BoxFuture<'static, Result<(), ArchiveError>> {
        Box::pin(async move { Ok(until_received(&self, move |now| now.durable >= end).await?) })
    }

    fn note(self: Arc<Self>, point: RestorePoint) -> BoxFuture<'static, Result<(), ArchiveError>> {
        Box::pin(async move {
            let section = self.shared.config.archive.as_ref().ok_or("it has no archive")?;
            let point = Point {
                target: point.target,
                time: PgTimestamp::from_unix_micros(point.unix_micros),
                name: point.name,
                nodes: point.nodes.iter().map(ToString::to_string).collect(),
            };
            let noted = open(section).await?.note_point(&point).await;
            Ok(noted.map_err(crate::ArchiveError::from)?)
        })
    }
}
