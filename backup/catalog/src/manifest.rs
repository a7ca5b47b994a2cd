use serde::{Deserialize, Serialize};
use synapse_wal_types::{Lsn, Oid, PgTimestamp, SystemId, TimelineId};

use crate::{BackupId, Error, Footer, Object};

/// The manifest of a base backup: it lists every file of the cluster, and where its contents are stored.
///
/// A later backup refers to blocks that earlier backups have stored. Each manifest is therefore complete by itself: a
/// restore reads each frame once, whichever backup stored it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// The backup.
    pub id: BackupId,
    /// The earlier backup on which this one builds. `None` for a full backup, which refers to frames of no other
    /// backup but those of interrupted ones that it resumed.
    pub parent: Option<BackupId>,
    /// The cluster's system identifier.
    pub system: SystemId,
    /// The server's `server_version_num`.
    pub version: u32,
    /// The timeline on which it was taken.
    pub timeline: TimelineId,
    /// Where recovery begins to read WAL: the redo position of the backup's checkpoint.
    pub start: Lsn,
    /// Where the backup ended: recovery is consistent from this position on.
    pub stop: Lsn,
    /// When the backup began, by the server's clock.
    pub started: PgTimestamp,
    /// When the backup ended, by the server's clock.
    pub stopped: PgTimestamp,
    /// Whether the backup was taken from a standby.
    pub of_standby: bool,
    /// Whether the cluster has page checksums. If so, the backup has checked them.
    pub checksums: bool,
    /// Pages whose checksum was wrong each time they were read.
    pub damaged: Vec<DamagedPage>,
    /// The file `backup_label`, without which a restored directory is corrupt.
    pub backup_label: String,
    /// Tablespaces outside of the data directory.
    pub tablespaces: Vec<Tablespace>,
    /// Directories, relative to the data directory, parents first. Those of tablespaces are `pg_tblspc/OID/…`.
    pub directories: Vec<String>,
    /// Files, sorted by path.
    pub files: Vec<File>,
    /// The packs that hold the frames.
    pub packs: Vec<Pack>,
    /// The compressed contents of files. At least one extent refers to each frame.
    pub frames: Vec<PackedFrame>,
}

/// A page whose checksum was wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedPage {
    /// The file, relative to the data directory.
    pub path: String,
    /// The page in that file, counted from 0.
    pub page: u32,
}

/// A tablespace, to be linked from `pg_tblspc/OID`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tablespace {
    /// Its OID.
    pub oid: Oid,
    /// Its directory on the server.
    pub location: String,
}

/// A file. Bytes that no extent covers are zeros.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct File {
    /// Relative to the data directory.
    pub path: String,
    /// Its length in bytes.
    pub bytes: u64,
    /// Where its contents are stored, sorted by offset and without overlaps.
    pub extents: Vec<Extent>,
}

/// A range of a file that is stored in one frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// The offset in the file.
    pub at: u64,
    /// The number of bytes.
    pub bytes: u32,
    /// The index in [`Manifest::frames`].
    pub frame: u32,
    /// The offset in the uncompressed frame.
    pub from: u32,
}

/// An object that holds frames, one after the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Pack {
    /// The backup that wrote it.
    pub backup: BackupId,
    /// The number of the pack within that backup.
    pub number: u32,
}

impl Pack {
    /// Where it is stored.
    #[must_use]
    pub fn object(self) -> Object {
        let Pack { backup, number } = self;
        Object::Pack { backup, number }
    }
}

/// A frame in a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackedFrame {
    /// The index in [`Manifest::packs`].
    pub pack: u32,
    /// The offset in the pack.
    pub offset: u64,
    /// The compressed size in bytes.
    pub stored: u32,
    /// The uncompressed size in bytes.
    pub bytes: u32,
    /// CRC-32 of the compressed bytes.
    pub crc: u32,
}

impl Manifest {
    /// The bytes of the manifest's object. They have the form of the notes at the end of archived
    /// WAL, without frames before them.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut object = Vec::new();
        Footer::write(self, &mut object);
        object
    }

    /// Decodes a manifest's object and checks it.
    ///
    /// # Errors
    /// [`Error::Damaged`], [`Error::Format`].
    pub fn decode(object: &[u8]) -> Result<Manifest, Error> {
        match Footer::<Manifest>::read(object)? {
            Footer::Notes(manifest) => manifest.check().map(|()| manifest),
            Footer::Needs(bytes) => Err(Error::damaged("manifest", format_args!("{bytes} bytes"), object.len())),
        }
    }

    /// Checks what a restore relies on: indices are within their lists; extents are in order,
    /// and within their files and frames.
    ///
    /// # Errors
    /// [`Error::Damaged`] with the first fault.
    pub fn check(&self) -> Result<(), Error> {
        let fault = |expected: &str, found: &dyn std::fmt::Debug| {
            Err(Error::damaged("manifest", expected, format_args!("{found:?}")))
        };
        if let Some(frame) = self.frames.iter().find(|frame| frame.pack as usize >= self.packs.len()) {
            return fault("frames in packs that it names", frame);
        }
        for file in &self.files {
            let mut end = 0;
            for extent in &file.extents {
                let Some(frame) = self.frames.get(extent.frame as usize) else {
                    return fault("extents in frames that it names", extent);
                };
                let fits = u64::from(extent.from) + u64::from(extent.bytes) <= u64::from(frame.bytes);
                let stop = extent.at.checked_add(u64::from(extent.bytes));
                let Some(stop) = stop.filter(|stop| fits && extent.at >= end && *stop <= file.bytes) else {
                    return fault("extents in order and inside of file and frame", &(&file.path, extent));
                };
                end = stop;
            }
        }
        Ok(())
    }

    /// The backups whose packs this backup needs, itself included if it wrote any.
    pub fn needs(&self) -> impl Iterator<Item = BackupId> {
        let backups: std::collections::BTreeSet<BackupId> = self.packs.iter().map(|pack| pack.backup).collect();
        backups.into_iter()
    }

    /// The total size of all files in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }
}
