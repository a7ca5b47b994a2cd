//! Checks whether the archived WAL of a backup comes from the server that was backed up.

use synapse_backup_archive as archive;
use synapse_backup_catalog::Manifest;
use synapse_wal_types::Lsn;
use synapse_wal_xlog::Version;
use synapse_wal_xlog::control::Control;

use crate::route::Route;
use crate::{Error, Result};

/// The beginning of the line in `backup_label` that gives the position of the checkpoint record.
const CHECKPOINT: &str = "CHECKPOINT LOCATION: ";

/// Whether the WAL has the backup's checkpoint record at the position that `backup_label` gives. WAL that a clone of
/// the server has archived has another record there.
pub(crate) async fn has_checkpoint(route: Route<'_>, manifest: &Manifest) -> Result<bool> {
    let mut lines = manifest.backup_label.lines();
    let told: Option<Lsn> = lines.find_map(|line| line.strip_prefix(CHECKPOINT)?.trim().parse().ok());
    let version = Version::from_major(route.archive.identity().major);
    let (Some(at), Some(_)) = (told, version) else {
        return Ok(true);
    };
    let first = route.records(
        at,
        |_| true,
        |record| {
            let control = Control::read(record).ok().flatten();
            let is_ours = matches!(control, Some(Control::Checkpoint(checkpoint)) if checkpoint.redo == manifest.start);
            Ok(Some(record.lsn == at && is_ours))
        },
    );
    match first.await {
        Err(Error::Wal { .. }) => Ok(false),
        // The archived WAL ends before the record does, and so says nothing.
        Err(Error::Archive(archive::Error::Missing { .. })) => Ok(true),
        first => Ok(first? == Some(true)),
    }
}
