//! Gives a backup its name in the archive and completes it, while others may run.

use std::collections::BTreeSet;
use std::time::Duration;

use synapse_backup_archive::{self as archive, Archive};
use synapse_backup_catalog::{BackupId, Manifest, Object, Pack};
use synapse_backup_store::Created;
use synapse_wal_types::PgTimestamp;

use crate::Error;
use crate::standing::Standing;

/// An unfinished backup whose manifest has not been written for so long is abandoned. A running backup writes it each
/// time it has grown by a sixteenth.
const ABANDONED: Duration = Duration::from_secs(24 * 60 * 60);
/// How many names are tried. A backup is named after the second in which it begins. If that name is taken, it gets the
/// name of one of the next seconds.
const NAMES: i64 = 60;

/// Takes a name for a backup. From then on other processes see which packs it needs.
pub(crate) async fn claim(archive: &Archive, mut draft: Manifest) -> Result<Manifest, Error> {
    let standing = Standing::read(archive).await?;
    for second in 0..NAMES {
        draft.id = BackupId::at(PgTimestamp(draft.started.0 + second * 1_000_000));
        let object = Object::Unfinished(draft.id).to_string();
        if !standing.complete.contains_key(&draft.id)
            && archive.store().create(&object, draft.encode().into()).await? == Created::New
        {
            check(archive, &draft.packs).await?;
            return Ok(draft);
        }
    }
    Err(Error::Taken {
        object: Object::Unfinished(draft.id),
    })
}

/// Makes a backup complete, if all its packs are there.
pub(crate) async fn complete(archive: &Archive, manifest: &Manifest) -> Result<(), Error> {
    check(archive, &manifest.packs).await?;
    let object = Object::Manifest(manifest.id);
    let (path, bytes) = (object.to_string(), manifest.encode());
    // A manifest that cannot be read back is of no use.
    Manifest::decode(&bytes).map_err(|source| archive::Error::Object { object, source })?;
    if archive.store().create(&path, bytes.into()).await? == Created::Existed {
        return Err(Error::Taken { object });
    }
    let claimed = Object::Unfinished(manifest.id).to_string();
    Ok(archive.store().delete(&claimed).await?)
}

async fn check(archive: &Archive, packs: &[Pack]) -> Result<(), Error> {
    let standing = Standing::read(archive).await?;
    let missing = packs.iter().find(|pack| !standing.packs.contains(pack));
    missing.map_or(Ok(()), |pack| Err(Error::Gone { object: pack.object() }))
}

/// Deletes what interrupted backups have left that were abandoned long before `newest` was completed. Packs that other
/// backups refer to stay.
pub(crate) async fn tidy(archive: &Archive, newest: BackupId) -> Result<(), Error> {
    let standing = Standing::read(archive).await?;
    // Both times are from the store's clock.
    let Some(now) = standing.complete.get(&newest) else {
        return Ok(());
    };
    let is_old = |written| now.duration_since(written).is_ok_and(|age| age > ABANDONED);
    let (old, young): (Vec<_>, Vec<_>) = standing.unfinished.iter().partition(|(_, written)| is_old(**written));
    let abandoned: BTreeSet<BackupId> = old.into_iter().map(|(id, _)| *id).collect();
    let Some(oldest) = abandoned.first() else {
        return Ok(());
    };
    // No backup refers to packs of a later one.
    let later = standing.complete.range(oldest..).map(|(id, _)| Object::Manifest(*id));
    let mut needed: BTreeSet<Pack> = BTreeSet::new();
    for object in later.chain(young.into_iter().map(|(id, _)| Object::Unfinished(*id))) {
        needed.extend(
            archive
                .manifest(object)
                .await?
                .into_iter()
                .flat_map(|manifest| manifest.packs),
        );
    }
    let left = standing
        .packs
        .difference(&needed)
        .filter(|pack| abandoned.contains(&pack.backup));
    let packs = left.map(|pack| pack.object().to_string()).collect();
    archive.store().delete_all(packs).await?;
    // The unfinished manifests are deleted last, because they show that the packs are abandoned.
    let notes = abandoned.iter().map(|id| Object::Unfinished(*id).to_string()).collect();
    Ok(archive.store().delete_all(notes).await?)
}
