//! Tablespaces that are created while the WAL is replayed. Their directories are recorded in the WAL, and the
//! restored server writes there. On the old server's machine these are the old server's files.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use synapse_backup_catalog::Manifest;
use synapse_wal_types::{Lsn, Oid};
use synapse_wal_xlog::tablespace::Tablespace;

use crate::ahead::NotesAhead;
use crate::directory::Contents;
use crate::owner::Owner;
use crate::route::Route;
use crate::{Error, Result};

/// The tablespace of the catalogues that all databases share (`pg_global`); the
/// catalogue of tablespaces is one of them.
const SHARED: Oid = Oid(1664);

/// A tablespace that the replayed WAL creates, and that is not in the backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Late {
    oid: Oid,
    pub(crate) location: PathBuf,
}

/// Finds these tablespaces in the WAL from the backup's start to `end`. Only WAL that
/// changes a shared catalogue is read.
pub(crate) async fn late(route: Route<'_>, manifest: &Manifest, end: Lsn) -> Result<Vec<Late>> {
    let mut all = NotesAhead::new(route);
    let (mut late, mut at) = (Vec::new(), manifest.start);
    while at < end
        && let Some(notes) = all.at(at).await?
    {
        let left = route.history.left_at(notes.timeline).unwrap_or(Lsn::MAX);
        let upto = notes.end.min(left).min(end);
        let first = notes.frames.iter().find_map(|frame| frame.notes.first);
        let is_shared = notes.blocks.forks().any(|(fork, _)| fork.relation.tablespace == SHARED);
        if let Some(first) = first.filter(|_| is_shared) {
            scan(route, first.max(manifest.start), upto, &mut late).await?;
        }
        at = upto;
    }
    // A tablespace without an absolute path lies in the data directory, where it does no harm.
    late.retain(|late: &Late| {
        late.location.is_absolute() && !manifest.tablespaces.iter().any(|known| known.oid == late.oid)
    });
    late.dedup();
    Ok(late)
}

/// Adds the tablespaces that the records between two positions create.
async fn scan(route: Route<'_>, from: Lsn, upto: Lsn, late: &mut Vec<Late>) -> Result<()> {
    let read = route.records(
        from,
        |at| at < upto,
        |record| {
            if record.lsn >= upto {
                return Ok(Some(()));
            }
            if let Some(Tablespace::Created { oid, location }) = Tablespace::read(record)? {
                let location = PathBuf::from(OsStr::from_bytes(location));
                late.push(Late { oid, location });
            }
            Ok(None)
        },
    );
    read.await.map(drop)
}

impl Late {
    /// Fails if the tablespace's directory has files that do not belong to the data directory that is overwritten.
    pub(crate) fn check(&self, directory: &Path, is_taken_over: bool) -> Result<()> {
        let is_free = matches!(Contents::of(&self.location)?, Contents::Absent | Contents::Empty);
        match is_free || is_taken_over && self.is_of(directory) {
            true => Ok(()),
            false => Err(Error::LateTablespace {
                path: self.location.clone(),
            }),
        }
    }

    /// Creates the tablespace's directory, without which replay would fail. If the overwritten data directory already
    /// has this tablespace, its old files are removed.
    pub(crate) fn prepare(&self, directory: &Path, owner: Owner, major: u32) -> Result<()> {
        if !self.location.exists() {
            fs::create_dir_all(&self.location).map_err(Error::io("create", &self.location))?;
            return owner.give(&self.location);
        }
        if !self.is_of(directory) {
            return Ok(());
        }
        for entry in fs::read_dir(&self.location).map_err(Error::io("list", &self.location))? {
            let path = entry.map_err(Error::io("list", &self.location))?.path();
            // Servers of other major versions may have subdirectories of their own next to this one.
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if name.starts_with(&format!("PG_{major}_")) {
                fs::remove_dir_all(&path).map_err(Error::io("remove", &path))?;
            }
        }
        Ok(())
    }

    /// Whether the data directory that is overwritten has a link to this tablespace.
    fn is_of(&self, directory: &Path) -> bool {
        let link = directory.join("pg_tblspc").join(self.oid.0.to_string());
        fs::read_link(link).is_ok_and(|there| there == self.location)
    }
}
