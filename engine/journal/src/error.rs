use std::io;
use std::path::PathBuf;

use synapse_engine_change::Full;
use synapse_engine_identity::Origin;
use synapse_wal_types::ErrorClass;
use synapse_wal_types::Lsn;

/// The result of everything in this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a journal operation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An operation of the operating system failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// What was being done, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// An earlier fsync of this log failed, so the content of the disk is unknown. The log must be opened again to find
    /// out.
    #[error("an earlier fsync of {} failed; the log must be opened again", path.display())]
    Unsynced {
        /// The segment whose fsync failed.
        path: PathBuf,
    },
    /// The content of a segment is not what was written.
    #[error("{} is damaged at byte {offset}: {what}\nhint: the changes after {after} are fetched from a peer; if no peer has them, resync this node", path.display())]
    Damaged {
        /// The segment.
        path: PathBuf,
        /// Where the damaged block begins, in bytes from the start of the file.
        offset: u64,
        /// The last transaction before the damage: the block to fetch is the first one after it.
        after: Lsn,
        /// What is wrong.
        what: &'static str,
    },
    /// The content of a file of registers is not what was written.
    #[error("{} is damaged at byte {offset}: {what}\nhint: the disk may be failing; a restart writes this file again", path.display())]
    DamagedRegisters {
        /// The file.
        path: PathBuf,
        /// Where the damaged part begins, in bytes from the start of the file.
        offset: u64,
        /// What is wrong.
        what: &'static str,
    },
    /// The bytes are not a valid block.
    #[error("malformed block at byte {offset}: {what}")]
    Malformed {
        /// Where in the block.
        offset: usize,
        /// What is wrong.
        what: &'static str,
    },
    /// A block, a segment or a spool file of a format that this version does not know.
    #[error(
        "{what} has format version {version}, this version reads {known}\nhint: a newer version of the program wrote it"
    )]
    UnknownVersion {
        /// What carries the version.
        what: &'static str,
        /// Its version.
        version: u16,
        /// The supported version.
        known: u16,
    },
    /// The data exceeds the limit of a block. A single row may reach this limit, but not exceed it.
    #[error("{bytes} bytes do not fit into a block of at most {limit}")]
    TooLarge {
        /// Size before compression.
        bytes: u64,
        /// The limit, in the same measure.
        limit: u64,
    },
    /// A block of one origin was given to the log of another.
    #[error("a block of {block} does not belong in the log of {log}")]
    WrongOrigin {
        /// The log's origin.
        log: Origin,
        /// The block's origin.
        block: Origin,
    },
    /// A block does not continue the log.
    #[error("a block up to {last} does not continue a log that ends at {end}: {what}")]
    OutOfOrder {
        /// The end of the log.
        end: Lsn,
        /// The last transaction of the block.
        last: Lsn,
        /// The rule that the block would break.
        what: &'static str,
    },
    /// A reader asked for blocks that were pruned.
    #[error("the log was pruned: it begins after {first_available}")]
    Pruned {
        /// Reading after this position, or a later one, is possible.
        first_available: Lsn,
    },
    /// A replacement does not fit into the place of the damaged blocks.
    #[error("cannot repair {} at byte {offset}: {what}", path.display())]
    Unfit {
        /// The segment.
        path: PathBuf,
        /// Where the block begins, in bytes from the start of the file.
        offset: u64,
        /// Why it does not fit.
        what: &'static str,
    },
    /// Another process has the journal open.
    #[error("{} is locked: another process uses this journal", path.display())]
    Locked {
        /// The lock file.
        path: PathBuf,
    },
    /// An entry in the journal's directory that the journal did not create.
    #[error("{} does not belong here: {what}", path.display())]
    Foreign {
        /// The file or directory.
        path: PathBuf,
        /// What was expected.
        what: &'static str,
    },
    /// The transactions of a block break a rule of the format.
    #[error("cannot encode a block: {what}")]
    Invalid {
        /// Which rule.
        what: &'static str,
    },
    /// A set of changes outgrew its positions.
    #[error(transparent)]
    Full(#[from] Full),
}

impl Error {
    /// How a caller may react to the error.
    #[must_use]
    pub fn class(&self) -> ErrorClass {
        match self {
            // Space is freed when peers catch up and the journal is pruned.
            Error::Io { .. } if self.is_disk_full() => ErrorClass::Transient,
            Error::Io { source, .. } => match source.raw_os_error().map(rustix::io::Errno::from_raw_os_error) {
                Some(rustix::io::Errno::MFILE | rustix::io::Errno::NFILE) => ErrorClass::Transient,
                Some(_) | None => ErrorClass::Definite,
            },
            Error::Locked { .. } => ErrorClass::Transient,
            Error::Unsynced { .. }
            | Error::Damaged { .. }
            | Error::DamagedRegisters { .. }
            | Error::Malformed { .. }
            | Error::UnknownVersion { .. }
            | Error::TooLarge { .. }
            | Error::Pruned { .. }
            | Error::Unfit { .. }
            | Error::Foreign { .. } => ErrorClass::Definite,
            Error::WrongOrigin { .. } | Error::OutOfOrder { .. } | Error::Invalid { .. } | Error::Full(_) => {
                ErrorClass::Bug
            }
        }
    }

    /// Whether the disk had no room. The operation may succeed once it has.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Error::Io { source, .. } if crate::is_disk_full(source))
    }

    pub(crate) fn too_large(bytes: usize, limit: u32) -> Error {
        let (bytes, limit) = (bytes as u64, u64::from(limit));
        Error::TooLarge { bytes, limit }
    }

    pub(crate) const fn invalid(what: &'static str) -> Error {
        Error::Invalid { what }
    }

    /// For `map_err`: adds the attempted action and the file.
    pub(crate) fn io(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Error {
        let path = path.into();
        move |source| Error::Io { action, path, source }
    }
}
