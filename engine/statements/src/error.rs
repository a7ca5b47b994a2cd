use synapse_engine_identity::{Origin, RowId};
use synapse_engine_plan::MissingValues;
use synapse_wal_types::ErrorClass;
use tokio_postgres::Config;
use tokio_postgres::config::Host;

use crate::classify::{Refusal, Remedy};

/// Why a session could not do what was asked.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A peer's schema change fails here, or gives another result.
    #[error(
        "failed to replay `{summary}`: {refusal}; hint: `synapsectl schema diff` compares the nodes and their roles; \
         fix this node, changing objects under SET synapse.ddl = 'alone', and the change is retried automatically"
    )]
    Replay {
        /// The beginning of the statement.
        summary: String,
        /// What the server said.
        refusal: Box<Refusal>,
    },
    /// The server refused a statement. The transaction it belonged to can only be rolled back.
    #[error("failed to {action}: {refusal}")]
    Refused {
        /// What was being done.
        action: &'static str,
        /// The server's error.
        refusal: Box<Refusal>,
    },
    /// No session was opened: the server could not be reached, or it went away before the session was ready.
    #[error("failed to connect to {server}: {}", with_cause(source))]
    Unreached {
        /// The places that were tried.
        server: String,
        /// What the driver said; it is no error of the server.
        #[source]
        source: tokio_postgres::Error,
    },
    /// The connection was lost.
    #[error("failed to {action}: connection lost: {}", with_cause(source))]
    Lost {
        /// What was being done.
        action: &'static str,
        /// What the driver said; it is no error of the server.
        #[source]
        source: tokio_postgres::Error,
    },
    /// The connection was lost during COMMIT. Only the origin's progress, read in a new session, tells whether the
    /// transaction was committed.
    #[error("failed to learn the outcome of a commit: {cause}; hint: pg_replication_origin_status shows it")]
    CommitUnknown {
        /// The error that was received instead of an answer.
        cause: String,
    },
    /// Another session has held the origin for longer than an old backend takes to end.
    #[error(
        "failed to take origin {origin}: another session has held it for {held_secs} s; hint: look for application_name synapse in pg_stat_activity"
    )]
    OriginBusy {
        /// The origin.
        origin: Origin,
        /// For how long it was tried, in seconds.
        held_secs: u64,
    },
    /// The table does not exist on this server, or has no usable unique index on the key's columns.
    #[error(
        "failed to write {schema}.{table}: no valid, immediate unique index on ({key}) here; hint: create it as on the other nodes; it is then retried automatically"
    )]
    NoKeyIndex {
        /// Schema.
        schema: String,
        /// Table.
        table: String,
        /// Key columns.
        key: String,
    },
    /// The table has a column that was added after the catalogue was read.
    #[error(
        "failed to write {schema}.{table}: its column {column} was added after the catalogue was read; hint: this is retried automatically"
    )]
    UnknownColumn {
        /// Schema.
        schema: String,
        /// Table.
        table: String,
        /// Column.
        column: String,
    },
    /// A row of `synapse.displaced` or `synapse.rivals` does not have the form in which sessions write it.
    #[error(
        "failed to read a row of synapse.displaced or synapse.rivals: {why}; hint: only synapsed writes these tables; delete the row"
    )]
    Unreadable {
        /// What is wrong with it.
        why: String,
    },
    /// Rows must be written whole, and some of their values were not given. Nothing was sent, so the transaction is
    /// still usable.
    #[error("failed to write {} complete rows: this node lacks some of their column values", rows.len())]
    MissingValues {
        /// The rows, with the values that are missing.
        rows: Vec<MissingValues>,
    },
    /// A conflict function returned NULL instead of a row.
    #[error("the conflict function {function} returned NULL; hint: it must return a row for any two rows of its table")]
    NoRow {
        /// Its name in the policy.
        function: String,
    },
    /// A value came in binary form, although streams are requested as text.
    #[error("failed to write {schema}.{table}: a value of column {column} came in binary form")]
    BinaryValue {
        /// Schema.
        schema: String,
        /// Table.
        table: String,
        /// Column.
        column: String,
    },
    /// A step has no value for one of its columns.
    #[error("failed to write {schema}.{table}: a row has no value for column {column}")]
    NoValue {
        /// Schema.
        schema: String,
        /// Table.
        table: String,
        /// Column.
        column: String,
    },
    /// The caller named a row that is not in the batch.
    #[error("failed to find a row of table {} in its batch", row.table.0)]
    UnknownRow {
        /// The row.
        row: RowId,
    },
    /// A table was altered after the statements that wrote it were made.
    #[error("a table was altered since it was read")]
    Altered,
    /// A row without a key was not found, and may be of a commit that does not become visible.
    #[error("a local commit is not visible yet; it probably waits for a synchronous standby")]
    NotVisible,
    /// An earlier statement of the transaction failed, or its future was dropped.
    #[error("failed to continue a transaction that can only be rolled back")]
    Failed,
}

/// The result of this crate's functions.
pub type Result<T> = std::result::Result<T, Error>;

/// The driver's error with its cause. Without the cause it only says "error performing TLS handshake" or "error
/// connecting to server".
fn with_cause(error: &tokio_postgres::Error) -> String {
    std::error::Error::source(error).map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}

/// `host:port`, in the order in which the driver tries them.
fn places(config: &Config) -> String {
    let ports = config.get_ports();
    let places = config.get_hosts().iter().enumerate().map(|(at, host)| {
        let port = ports.get(at).or(ports.first()).copied().unwrap_or(5432);
        match host {
            Host::Tcp(name) => format!("{name}:{port}"),
            Host::Unix(directory) => format!("{}/.s.PGSQL.{port}", directory.display()),
        }
    });
    places.collect::<Vec<_>>().join(", ")
}

impl Error {
    /// Makes the closure that wraps a driver's error while doing `action`.
    pub(crate) fn doing(action: &'static str) -> impl Fn(tokio_postgres::Error) -> Error + Copy {
        move |source| match source.as_db_error() {
            Some(error) => Error::Refused {
                action,
                refusal: Box::new(Refusal::new(error)),
            },
            None => Error::Lost { action, source },
        }
    }

    /// The same for errors while there is no session yet.
    pub(crate) fn connecting(config: &Config) -> impl FnOnce(tokio_postgres::Error) -> Error {
        move |source| match source.as_db_error() {
            Some(_) => Error::doing("connect")(source),
            None => Error::Unreached {
                server: places(config),
                source,
            },
        }
    }

    /// What the applier does about it.
    #[must_use]
    pub fn remedy(&self) -> Remedy {
        match self {
            Error::Refused { refusal, .. } => refusal.remedy(),
            Error::Unreached { .. } | Error::Lost { .. } | Error::CommitUnknown { .. } | Error::OriginBusy { .. } => {
                Remedy::Reconnect
            }
            Error::NoKeyIndex { .. } | Error::UnknownColumn { .. } | Error::Altered => Remedy::Catalogue,
            Error::MissingValues { .. } => Remedy::Fetch,
            Error::NotVisible => Remedy::Smaller,
            Error::Replay { .. }
            | Error::NoRow { .. }
            | Error::Unreadable { .. }
            | Error::BinaryValue { .. }
            | Error::NoValue { .. }
            | Error::UnknownRow { .. }
            | Error::Failed => Remedy::Operator,
        }
    }

    /// The class by which retry loops decide.
    #[must_use]
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Refused { refusal, .. } => refusal.class(),
            Error::Unreached { .. }
            | Error::Lost { .. }
            | Error::CommitUnknown { .. }
            | Error::OriginBusy { .. }
            | Error::NotVisible
            | Error::Altered => ErrorClass::Transient,
            Error::NoKeyIndex { .. }
            | Error::UnknownColumn { .. }
            | Error::Unreadable { .. }
            | Error::MissingValues { .. }
            | Error::Replay { .. }
            | Error::NoRow { .. } => ErrorClass::Definite,
            Error::BinaryValue { .. } | Error::NoValue { .. } | Error::UnknownRow { .. } | Error::Failed => {
                ErrorClass::Bug
            }
        }
    }

    /// The server's error, if it is one.
    #[must_use]
    pub fn refusal(&self) -> Option<&Refusal> {
        let Error::Refused { refusal, .. } = self else {
            return None;
        };
        Some(refusal)
    }
}
