use std::path::PathBuf;

use synapse_backup_archive as archive;
use synapse_backup_catalog::Object;
use synapse_backup_store as store;
use synapse_wal_client as client;
use synapse_wal_types::{Lsn, SystemId, TimelineId};
use synapse_wal_xlog::SegmentName;

use crate::WhyFull;

/// Why a backup failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An operation on the archive failed.
    #[error(transparent)]
    Archive(#[from] archive::Error),
    /// The archive's store failed.
    #[error("the archive's store failed")]
    Store(#[from] store::Error),
    /// The connection string, its certificates or its password cannot be used, or WAL cannot be streamed.
    #[error("cannot connect to the server")]
    Client(#[from] client::Error),
    /// A request to the server failed.
    #[error("the server failed to {action}")]
    Server {
        /// What was asked of it.
        action: &'static str,
        /// What it said.
        #[source]
        source: tokio_postgres::Error,
    },
    /// The role lacks privileges that a backup needs.
    #[error(
        "role {role:?} may not take backups; hint: as a superuser, in database {database:?}, run: GRANT EXECUTE ON FUNCTION \
         {functions} TO {role:?}"
    )]
    Privilege {
        /// The role that connects.
        role: String,
        /// The database that it connects to, where the privileges are needed.
        database: String,
        /// The functions that the role may not execute.
        functions: String,
    },
    /// The archive belongs to another cluster.
    #[error(
        "the archive belongs to the cluster with system identifier {theirs}, the server to {ours}; hint: give each cluster an \
         archive of its own"
    )]
    OtherCluster {
        /// The system identifier of the archive's cluster.
        theirs: SystemId,
        /// The system identifier of the server.
        ours: SystemId,
    },
    /// The archive lies in the data directory that is to be backed up.
    #[error(
        "the archive in {} lies inside of the server's data directory, and each backup would hold all earlier ones; hint: move it", path.display()
    )]
    Inside {
        /// The archive's directory.
        path: PathBuf,
    },
    /// The archive holds the WAL of a clone, which writes the same timeline as this server.
    #[error(
        "the archive holds other WAL than this server as segment {segment}: a clone of it archives there, and no backup could be relied on; \
         hint: stop the clone, and give this server a new archive"
    )]
    Rival {
        /// The newest segment that both have.
        segment: SegmentName,
    },
    /// The server was built in a way that is not supported.
    #[error("the server has pages of {page_bytes} bytes; only 8192 are supported")]
    Build {
        /// `block_size`.
        page_bytes: i32,
    },
    /// `wal_level` is `minimal`.
    #[error("the server writes too little WAL to recover a backup; hint: set wal_level = replica and restart it")]
    Minimal,
    /// An incremental backup was asked for and is not possible.
    #[error("no incremental backup is possible: {why}; hint: take a full one")]
    NotIncremental {
        /// Why.
        why: WhyFull,
    },
    /// A backup label or a position that the server returned cannot be parsed.
    #[error("the server's backup label is not understood: {label:?}")]
    Label {
        /// What it said.
        label: String,
    },
    /// The server's timeline changed while the backup was taken.
    #[error("the server went from timeline {before} to {after} during the backup; hint: take it again")]
    Promoted {
        /// At the beginning.
        before: TimelineId,
        /// At the end.
        after: TimelineId,
    },
    /// `pg_control` was torn or damaged each time it was read.
    #[error("global/pg_control was torn or damaged each time it was read")]
    Control,
    /// Another backup has the same name.
    #[error("{object} is another backup's; hint: take the backup again")]
    Taken {
        /// The object that exists already.
        object: Object,
    },
    /// An object that the backup refers to was deleted during the backup.
    #[error("{object} went away during the backup; hint: take it again, and not while backups are deleted")]
    Gone {
        /// What is missing.
        object: Object,
    },
}

impl Error {
    /// For `map_err`: what was asked of the server.
    pub(crate) fn server(action: &'static str) -> impl FnOnce(tokio_postgres::Error) -> Error {
        move |source| Error::Server { action, source }
    }

    /// Whether a listed object was gone when it was read. A segment replaces its pieces when it is complete.
    pub(crate) fn is_gone(&self) -> bool {
        matches!(self, Error::Archive(error) if error.is_not_found())
    }
}

/// Why it is not known which blocks changed in a stretch of WAL. Only a full backup is possible then.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unknown {
    #[error("the WAL between {from} and {to} was written with wal_level = minimal")]
    Minimal { from: Lsn, to: Lsn },
    #[error("the archive has no WAL from {from} on, and the server does not send it")]
    Missing { from: Lsn, source: client::Error },
    #[error("the server sent no more WAL at {at}, before {to}")]
    Short { at: Lsn, to: Lsn },
    #[error("WAL cannot be read: {0}")]
    Wal(String),
}
