use derive_more::Display;
use synapse_backup_catalog::{BackupId, DamagedPage, LEVEL_DEFAULT, Manifest};
use synapse_wal_types::{Lsn, TimelineId};

/// The kind of backup that is wanted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// An incremental backup if possible, else a full one. The report says why it is a full one.
    #[default]
    Auto,
    /// A full backup: nothing is taken over from a complete backup.
    Full,
    /// An incremental backup, which reads only blocks that changed. If that is not possible, it fails.
    Incremental,
}

/// How the server takes the checkpoint with which a backup begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Checkpoint {
    /// At once, as fast as the server can write.
    #[default]
    Fast,
    /// Spread over the time that `checkpoint_completion_target` allows, minutes usually.
    Spread,
}

/// How a backup is taken.
#[derive(Clone, Debug)]
pub struct Options {
    /// The kind of backup.
    pub kind: Kind,
    /// How the server takes the checkpoint.
    pub checkpoint: Checkpoint,
    /// How many sessions read files, at least 1. While a session reads one batch, the batch before is compressed.
    pub jobs: usize,
    /// The level of zstd.
    pub level: i32,
    /// The size of a pack in the archive, in bytes, at which it is closed and the next one begun. Closed packs survive
    /// an interruption.
    pub pack_bytes: u64,
    /// Whether files are read over SQL even where the data directory could be read directly.
    pub over_sql: bool,
    /// The query for configuration files outside of the data directory. A role that may not read the server's files
    /// can call a function that returns what the default does.
    pub configuration: &'static str,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            kind: Kind::default(),
            checkpoint: Checkpoint::default(),
            jobs: JOBS_DEFAULT,
            level: LEVEL_DEFAULT,
            pack_bytes: PACK_BYTES_DEFAULT,
            over_sql: false,
            configuration: crate::configuration::READ,
        }
    }
}

/// Enough to keep a network or a disk busy, few enough not to take a server's processors from its work.
const JOBS_DEFAULT: usize = 2;
/// Large enough that a terabyte has few objects, small enough that an interruption costs little.
const PACK_BYTES_DEFAULT: u64 = 128 << 20;

/// How far a backup has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The server takes its checkpoint.
    Checkpoint,
    /// Changed blocks are looked up in the WAL.
    Changes,
    /// Files are read.
    Copy {
        /// Bytes that are to be read.
        total: u64,
        /// Bytes that have been read.
        read: u64,
        /// Bytes that these take in the archive.
        stored: u64,
    },
}

/// Why a backup is a full one and not an incremental one.
#[derive(Clone, Debug, PartialEq, Eq, Display)]
pub enum WhyFull {
    /// It was asked for.
    #[display("a full backup was asked for")]
    Asked,
    /// The archive has no backup of this history of the cluster.
    #[display("the archive has no earlier backup on this timeline")]
    NoParent,
    /// It is not known which blocks changed.
    #[display("the blocks changed since {since} are not known: {reason}")]
    Unknown {
        /// The earlier backup since which they changed.
        since: BackupId,
        /// Why.
        reason: String,
    },
}

/// A complete backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// Its name.
    pub id: BackupId,
    /// The backup whose blocks it took over; `None` for a full one.
    pub parent: Option<BackupId>,
    /// Why it is a full one; `None` for an incremental one.
    pub full: Option<WhyFull>,
    /// The interrupted backup that it continued.
    pub resumed: Option<BackupId>,
    /// The timeline.
    pub timeline: TimelineId,
    /// Where recovery begins to read WAL.
    pub start: Lsn,
    /// It can be restored once the archive holds the WAL from `start` up to here.
    pub stop: Lsn,
    /// The number of files.
    pub files: usize,
    /// Bytes of all files.
    pub bytes: u64,
    /// Bytes that were read from the server.
    pub read: u64,
    /// Bytes that it added to the archive.
    pub stored: u64,
    /// Whether the pages of the cluster have checksums, which were checked.
    pub checksums: bool,
    /// Pages whose checksum was wrong each time they were read. They are kept as they are.
    pub damaged: Vec<DamagedPage>,
}

impl Report {
    /// The report as far as the manifest alone gives it.
    pub(crate) fn of(manifest: Manifest) -> Report {
        Report {
            id: manifest.id,
            parent: manifest.parent,
            full: None,
            resumed: None,
            timeline: manifest.timeline,
            start: manifest.start,
            stop: manifest.stop,
            files: manifest.files.len(),
            bytes: manifest.bytes(),
            read: 0,
            stored: 0,
            checksums: manifest.checksums,
            damaged: manifest.damaged,
        }
    }
}
