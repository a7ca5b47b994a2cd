//! What no restore needs any more.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use synapse_backup_archive::Archive;
use synapse_backup_catalog::{Keep, Manifest, Object};
use synapse_wal_types::PgTimestamp;

use crate::{Result, lineage};

/// What can be deleted from an archive.
#[derive(Debug)]
pub struct Unneeded {
    /// The objects with their bytes. Those that refer to others come before these.
    pub objects: Vec<(Object, u64)>,
    /// How many backups go with them.
    pub backups: usize,
    /// How many backups stay.
    pub backups_kept: usize,
}

impl Unneeded {
    /// How many backups stay by default: one more than the newest, which may turn out to be damaged.
    pub const KEEP_BACKUPS: usize = 2;

    /// Finds what neither the newest `backups` nor a restore to a moment of the last `window` need.
    ///
    /// # Errors
    /// When the archive cannot be read.
    pub async fn find(archive: &Archive, backups: usize, window: Option<Duration>) -> Result<Unneeded> {
        let keep = Keep {
            backups,
            since: window.map(ago),
        };
        let all = archive.objects("").await?;
        let (complete, unfinished) = manifests(archive, &all).await?;
        let objects = keep.unneeded(&complete, &unfinished, &all, &lineage(archive).await?);
        let backups = objects
            .iter()
            .filter(|(object, _)| matches!(object, Object::Manifest(_)))
            .count();
        Ok(Unneeded {
            objects,
            backups,
            backups_kept: complete.len() - backups,
        })
    }

    /// Deletes the objects, one kind at a time.
    ///
    /// # Errors
    /// When the store refuses. What is left refers to nothing that is gone.
    pub async fn delete(&self, archive: &Archive) -> Result<()> {
        let kinds = self
            .objects
            .chunk_by(|(a, _), (b, _)| std::mem::discriminant(a) == std::mem::discriminant(b));
        let kinds: Vec<Vec<String>> = kinds
            .map(|kind| kind.iter().map(|(object, _)| object.to_string()).collect())
            .collect();
        for paths in kinds {
            let deleted = archive.store().delete_all(paths).await;
            deleted.map_err(synapse_backup_archive::Error::from)?;
        }
        Ok(())
    }
}

async fn manifests(archive: &Archive, objects: &[(Object, u64)]) -> Result<(Vec<Manifest>, Vec<Manifest>)> {
    let (mut complete, mut unfinished) = (Vec::new(), Vec::new());
    for (object, _) in objects {
        // A manifest that cannot be read may need any object. This is then an error, and nothing is deleted.
        if matches!(object, Object::Manifest(_)) {
            complete.extend(archive.manifest(*object).await?);
        } else if matches!(object, Object::Unfinished(_)) {
            unfinished.extend(archive.manifest(*object).await?);
        }
    }
    Ok((complete, unfinished))
}

fn ago(window: Duration) -> PgTimestamp {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .saturating_sub(window);
    PgTimestamp::from_unix_micros(i64::try_from(since.as_micros()).unwrap_or(i64::MAX))
}
