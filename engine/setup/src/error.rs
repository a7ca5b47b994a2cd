use synapse_wal_types::ErrorClass;
use tokio_postgres::error::SqlState;

use crate::Refusal;

/// The result of everything in this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a step could not be done.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// PostgreSQL or the connection to it refused.
    #[error("failed to {action}: {}", message(source))]
    Postgres {
        /// What was being done, as in "failed to *read the catalogue*".
        action: &'static str,
        /// What the driver said.
        #[source]
        source: tokio_postgres::Error,
    },
    /// The server's answer was not what this version understands.
    #[error("failed to understand the server's answer about {what}: {problem}")]
    Answer {
        /// What was asked.
        what: &'static str,
        /// What is wrong with the answer.
        problem: String,
    },
    /// The role may not create what only a superuser can create.
    #[error(
        "failed to install: role {role} is no superuser and {missing} missing\nhint: run as a superuser: synapsed --config FILE --admin-script | psql --set=ON_ERROR_STOP=1 --dbname=DATABASE"
    )]
    NeedsSuperuser {
        /// The role that was used.
        role: String,
        /// What is missing, for the reader.
        missing: String,
    },
    /// A schema `synapse` exists that is not ours.
    #[error(
        "failed to install: schema synapse exists and was not made by SynapseDB\nhint: rename it, or use another database"
    )]
    SchemaTaken,
    /// The database belongs to another node or cluster.
    #[error(
        "failed to install: this database belongs to node {node} of cluster {cluster}\nhint: synapsectl node detach --confirm"
    )]
    OtherNode {
        /// The node that is recorded.
        node: String,
        /// Its cluster.
        cluster: String,
    },
    /// Other sessions kept tables or sequences locked until we stopped trying.
    #[error("failed to change {}: locked by other sessions\nhint: look for idle transactions in pg_stat_activity", objects.join(", "))]
    Busy {
        /// The tables and sequences, quoted as SQL.
        objects: Vec<String>,
    },
    /// Other sessions have locks on a table.
    #[error(
        "failed to {action}: {table} is locked by {holders}\nhint: let these transactions end, or use pg_terminate_backend; a commit that waits for a quorum on a node without a slot never ends"
    )]
    Locked {
        /// What was being done.
        action: &'static str,
        /// The table.
        table: String,
        /// The sessions, for the reader.
        holders: String,
    },
    /// Some tables or sequences could not be changed.
    #[error("failed to change {}: {first}", objects.join(", "))]
    Failed {
        /// The tables and sequences, quoted as SQL.
        objects: Vec<String>,
        /// PostgreSQL's message about the first.
        first: String,
    },
    /// A part of a transaction in several cells would keep its locks for ever.
    #[error(
        "failed to detach: \"{name}\" is prepared here, as a part of a transaction in several cells\nhint: start the daemon, which ends it. If its cell is gone, end it with COMMIT PREPARED or ROLLBACK PREPARED"
    )]
    PreparedPart {
        /// The first one.
        name: String,
    },
    /// Skipped transactions would be lost.
    #[error(
        "failed to detach: synapse.skipped holds {rows} transactions\nhint: keep a copy of them and detach with --discard-skipped"
    )]
    SkippedRows {
        /// How many.
        rows: i64,
    },
    /// Displaced rows would be lost.
    #[error(
        "failed to detach: synapse.displaced holds {rows} rows that a unique or exclusion constraint keeps out of their tables\nhint: keep a copy of them and detach with --discard-displaced"
    )]
    DisplacedRows {
        /// How many.
        rows: i64,
    },
    /// The daemon of a node works on the database.
    #[error(
        "this is the database of node {node}, and its daemon is connected to it (server process {pid})\nhint: stop that daemon if this is the node that you mean; else the dsn of the configuration names another node's server"
    )]
    Living {
        /// The node that the database belongs to.
        node: String,
        /// One of the daemon's sessions.
        pid: i32,
    },
    /// The slot is in use.
    #[error("failed to drop slot {slot}: it is in use by process {pid}\nhint: stop synapsed first")]
    SlotActive {
        /// The slot.
        slot: String,
        /// The walsender's process id.
        pid: i32,
    },
    /// An origin is in use.
    #[error("failed to drop origin {origin}: a session is using it\nhint: stop synapsed first")]
    OriginActive {
        /// The origin's name.
        origin: String,
    },
    /// The role does not own the publication: only a superuser can drop what a superuser created.
    #[error(
        "failed to detach: role {role} does not own the publication synapse\nhint: name a superuser in the dsn of [postgres] for this command"
    )]
    NotOwner {
        /// The role that was used.
        role: String,
    },
    /// The database is not the one that was recorded.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl Error {
    /// Makes the closure that wraps a driver's error while doing `action`.
    pub(crate) fn doing(action: &'static str) -> impl FnOnce(tokio_postgres::Error) -> Error {
        move |source| Error::Postgres { action, source }
    }

    /// What is wrong with the server's answer about `what`.
    pub(crate) fn answer(what: &'static str, problem: impl std::fmt::Display) -> Error {
        let problem = problem.to_string();
        Error::Answer { what, problem }
    }

    /// What a caller may do about it.
    #[must_use]
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Postgres { source, .. } => class_of(source),
            Error::Busy { .. }
            | Error::Locked { .. }
            | Error::Living { .. }
            | Error::SlotActive { .. }
            | Error::OriginActive { .. } => ErrorClass::Transient,
            Error::NeedsSuperuser { .. }
            | Error::NotOwner { .. }
            | Error::SchemaTaken
            | Error::OtherNode { .. }
            | Error::Failed { .. }
            | Error::PreparedPart { .. }
            | Error::SkippedRows { .. }
            | Error::DisplacedRows { .. }
            | Error::Refused(_) => ErrorClass::Definite,
            Error::Answer { .. } => ErrorClass::Bug,
        }
    }
}

/// PostgreSQL's own message with its code, or the driver's when the server said nothing.
fn message(error: &tokio_postgres::Error) -> String {
    error.as_db_error().map_or_else(
        || error.to_string(),
        |db| format!("{} (SQLSTATE {})", db.message(), db.code().code()),
    )
}

/// A lost connection, a lock, a lack of resources and a shutdown are transient.
fn class_of(error: &tokio_postgres::Error) -> ErrorClass {
    let Some(code) = error.code() else {
        return ErrorClass::Transient;
    };
    let passing = [
        SqlState::T_R_SERIALIZATION_FAILURE,
        SqlState::T_R_DEADLOCK_DETECTED,
        SqlState::LOCK_NOT_AVAILABLE,
        SqlState::OBJECT_IN_USE,
        SqlState::QUERY_CANCELED,
    ];
    let family = &code.code()[..2];
    if passing.contains(code) || matches!(family, "08" | "53" | "57" | "58") {
        ErrorClass::Transient
    } else if matches!(family, "42") && *code != SqlState::INSUFFICIENT_PRIVILEGE {
        ErrorClass::Bug
    } else {
        ErrorClass::Definite
    }
}
