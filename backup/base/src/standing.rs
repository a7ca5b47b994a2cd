use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use synapse_backup_archive::Archive;
use synapse_backup_catalog::{BackupId, Object, Pack};

use crate::Error;

/// The base backups in an archive, complete or not.
#[derive(Clone, Debug, Default)]
pub(crate) struct Standing {
    /// Complete backups, and when the manifest of each was stored, by the store's clock.
    pub(crate) complete: BTreeMap<BackupId, SystemTime>,
    /// Backups that run or were interrupted, and when the manifest of each was last written.
    pub(crate) unfinished: BTreeMap<BackupId, SystemTime>,
    pub(crate) packs: BTreeSet<Pack>,
}

impl Standing {
    pub(crate) async fn read(archive: &Archive) -> Result<Standing, Error> {
        let mut standing = Standing::default();
        for entry in archive.store().list(Object::BASE_FOLDER).await? {
            let object = Object::parse(&entry.path, archive.segment_size());
            if let Some(Object::Manifest(id)) = object {
                standing.complete.insert(id, entry.modified);
            } else if let Some(Object::Unfinished(id)) = object {
                standing.unfinished.insert(id, entry.modified);
            } else if let Some(Object::Pack { backup, number }) = object {
                standing.packs.insert(Pack { backup, number });
            }
        }
        Ok(standing)
    }
}
