use std::io;
use std::path::{Path, PathBuf};

use synapse_backup_catalog::{self as catalog, Object};
use synapse_backup_store as store;
use synapse_wal_types::{Lsn, SystemId, TimelineId};

/// Why an operation on the archive failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store failed.
    #[error("the archive's store failed")]
    Store(#[from] store::Error),
    /// The store holds no archive.
    #[error("no archive at {url}; hint: `wal-archive receive`, `push` and `base` make one")]
    NoArchive {
        /// Where it was looked for.
        url: String,
    },
    /// The archive belongs to another cluster.
    #[error(
        "the archive at {url} belongs to the cluster with system identifier {theirs}, not to {ours}; hint: give each cluster a \
         directory or prefix of its own"
    )]
    OtherCluster {
        /// Where the archive is.
        url: String,
        /// The system identifier of the archive's cluster.
        theirs: SystemId,
        /// The system identifier of the cluster at hand.
        ours: SystemId,
    },
    /// The archive is of another major version or segment size: it was made before an upgrade of the cluster.
    #[error(
        "the archive at {url} holds WAL of PostgreSQL {theirs} with segments of {theirs_bytes} bytes, not of {ours} with \
         {ours_bytes}; hint: after an upgrade begin a new archive"
    )]
    OtherVersion {
        /// Where the archive is.
        url: String,
        /// The major version of the archive's WAL.
        theirs: u32,
        /// The segment size of the archive in bytes.
        theirs_bytes: u32,
        /// The major version of the cluster at hand.
        ours: u32,
        /// The segment size of the cluster at hand in bytes.
        ours_bytes: u32,
    },
    /// An object is damaged, or does not have the expected form.
    #[error("{object} cannot be used")]
    Object {
        /// Which one.
        object: Object,
        /// What is wrong with it.
        #[source]
        source: catalog::Error,
    },
    /// A small text object is damaged, or does not have the expected form.
    #[error("{object} is damaged: {reason}")]
    Text {
        /// Which one.
        object: Object,
        /// What is wrong with it.
        reason: String,
    },
    /// The archive lacks WAL that is needed.
    #[error("the archive has no WAL at {lsn} for timeline {timeline}")]
    Missing {
        /// The first byte that is missing.
        lsn: Lsn,
        /// The timeline whose history was followed.
        timeline: TimelineId,
    },
    /// The archive has no WAL of a timeline.
    #[error("the archive has no WAL of timeline {timeline}; hint: `wal-archive list` shows the timelines")]
    NoTimeline {
        /// Which one.
        timeline: TimelineId,
    },
    /// A record is damaged that begins in an archived segment and ends in the one at hand.
    #[error(
        "the record at {record}, which crosses into this segment, is damaged; hint: compare the segment in which it begins with \
         the server's, and archive it again"
    )]
    Crossing {
        /// Where the record begins.
        record: Lsn,
        /// What is wrong.
        #[source]
        source: catalog::Error,
    },
    /// The WAL that is to be archived is damaged.
    #[error("the WAL is damaged, and was not archived")]
    Wal(#[source] catalog::Error),
    /// The archive holds an object of that name with other contents.
    #[error(
        "{object} is in the archive with other contents, and was left as it is; hint: two servers archive into one place: \
         a clone, or one that was restored and not promoted to a timeline of its own"
    )]
    Differs {
        /// Its name in the archive.
        object: Object,
    },
    /// A file of the server could not be read or written.
    #[error("{action} {}", path.display())]
    File {
        /// What was being done.
        action: &'static str,
        /// Which file.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The file is not one that PostgreSQL archives.
    #[error("{} is not a file that PostgreSQL archives: {reason}", path.display())]
    NoWalFile {
        /// Which one.
        path: PathBuf,
        /// Why.
        reason: String,
    },
    /// A request to the server failed.
    #[error("the server failed")]
    Server(#[from] synapse_wal_client::Error),
    /// The server has a version or a setting that is not supported.
    #[error("the server cannot be archived: {reason}")]
    Unsupported {
        /// Why.
        reason: String,
    },
}

impl Error {
    /// For `map_err`: what was being done to which file.
    pub(crate) fn file(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Error {
        let path = path.into();
        move |source| Error::File { action, path, source }
    }

    pub(crate) fn text(object: Object, reason: impl ToString) -> Error {
        let reason = reason.to_string();
        Error::Text { object, reason }
    }

    pub(crate) fn no_wal_file(path: &Path, reason: impl ToString) -> Error {
        let (path, reason) = (path.to_owned(), reason.to_string());
        Error::NoWalFile { path, reason }
    }

    /// Whether the store has no such object. It may have been listed before: a complete segment replaces its pieces.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        matches!(self, Error::Store(store::Error::NotFound { .. }))
    }

    /// What happened and why, in one line.
    #[must_use]
    pub fn with_causes(&self) -> String {
        let mut text = self.to_string();
        let mut source = std::error::Error::source(self);
        while let Some(cause) = source {
            let said = cause.to_string();
            // Some errors repeat what caused them.
            if !text.contains(&said) {
                text = format!("{text}: {said}");
            }
            source = cause.source();
        }
        text.replace('\n', "; ")
    }
}
