//! Why a part of the daemon cannot go on, and whether a retry can help.

use std::path::{Path, PathBuf};

use synapse_engine_identity::NodeId;
use synapse_wal_types::ErrorClass;

/// Why the daemon, or one of its parts, cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The configuration cannot be used.
    #[error(transparent)]
    Config(#[from] crate::config::ConfigError),
    /// The replication connection failed.
    #[error("capture: {0}")]
    Client(#[from] synapse_wal_client::Error),
    /// The replication stream contained something that is not valid.
    #[error("capture: {0}")]
    Stream(#[from] synapse_wal_pgoutput::Error),
    /// The journal failed.
    #[error("journal: {0}")]
    Journal(#[from] synapse_engine_journal::Error),
    /// A link failed.
    #[error("link: {0}")]
    Link(#[from] synapse_engine_transport::Error),
    /// Set-up failed.
    #[error("set-up: {0}")]
    Setup(#[from] synapse_engine_setup::Error),
    /// A session of the applier failed.
    #[error("apply: {0}")]
    Apply(#[from] synapse_engine_statements::Error),
    /// An ordinary session failed.
    #[error("postgres: {}", sql_text(.0))]
    Sql(#[from] tokio_postgres::Error),
    /// One of the daemon's files cannot be read or written.
    #[error("cannot {action} {}: {source}", path.display())]
    File {
        /// What the daemon tried to do.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// A set of changes exceeded its size limits.
    #[error("capture: {0}")]
    Full(#[from] synapse_engine_change::Full),
    /// A peer sent a message that cannot be decoded.
    #[error("cannot read a peer's message: {0:?}")]
    Frame(#[from] crate::messages::Unreadable),
    /// The server is not the one that it was, or does not meet the requirements. An operator has to decide.
    #[error("refused: {0}")]
    Refused(String),
    /// It is not possible at the moment. It is tried again.
    #[error("{0}")]
    TryAgain(String),
    /// A part of the daemon failed in a way that only restarting that part can mend.
    #[error("apply: {0}")]
    Broken(String),
    /// The journal has room again. Capture restarts from the confirmed position.
    #[error("the journal has room again")]
    RoomAgain,
    /// The daemon is being stopped.
    #[error("stopping")]
    Stopping,
}

impl Error {
    /// For `map_err`. `action` completes "cannot".
    pub fn file(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Error {
        move |source| Error::File {
            action,
            path: path.to_owned(),
            source,
        }
    }

    /// Whether the disk of the data directory had no room. The operation may succeed once it has.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Error::Journal(error) if error.is_disk_full())
            || matches!(self, Error::File { source, .. } if synapse_engine_journal::is_disk_full(source))
    }

    /// How a retry loop treats this error.
    #[must_use]
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Config(_) | Error::Refused(_) | Error::Journal(synapse_engine_journal::Error::TooLarge { .. }) => {
                ErrorClass::Definite
            }
            Error::Client(error) => error.class(),
            Error::Link(error) => error.class(),
            Error::Setup(error) => error.class(),
            Error::Stream(_) | Error::Full(_) | Error::Frame(_) => ErrorClass::Bug,
            Error::Journal(_)
            | Error::Apply(_)
            | Error::Sql(_)
            | Error::File { .. }
            | Error::TryAgain(_)
            | Error::Broken(_)
            | Error::RoomAgain
            | Error::Stopping => ErrorClass::Transient,
        }
    }
}

/// Why a request to a node got no answer.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    /// There is no link to the node, or the link broke.
    #[error("{node} cannot be reached: {why}")]
    Unreachable {
        /// The node.
        node: NodeId,
        /// The reason, as text.
        why: String,
    },
    /// The node answered that the request failed.
    #[error("{node}: {why}")]
    Failed {
        /// The node.
        node: NodeId,
        /// The node's own message.
        why: String,
    },
}

impl AskError {
    /// What an operator can do.
    pub const HINT: &str = "look at `synapsectl status` of that node";

    /// [`AskError::Unreachable`].
    pub fn unreachable(node: NodeId, why: impl ToString) -> Self {
        let why = why.to_string();
        AskError::Unreachable { node, why }
    }

    /// [`AskError::Failed`].
    pub fn failed(node: NodeId, why: impl ToString) -> Self {
        let why = why.to_string();
        AskError::Failed { node, why }
    }

    /// The error for a node whose answer does not fit the request.
    pub fn unexpected_answer(node: NodeId) -> Self {
        AskError::failed(node, "it sent an answer of the wrong kind")
    }
}

impl From<AskError> for Error {
    fn from(error: AskError) -> Self {
        Error::TryAgain(error.to_string())
    }
}

/// The server's own message, if there is one: the driver's text alone is "db error".
fn sql_text(error: &tokio_postgres::Error) -> String {
    match error.as_db_error() {
        Some(db) => format!("{} ({})", db.message(), db.code().code()),
        None => match std::error::Error::source(error) {
            Some(cause) => format!("{error}: {cause}"),
            None => error.to_string(),
        },
    }
}
