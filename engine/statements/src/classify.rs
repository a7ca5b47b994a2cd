//! What a statement's failure means for the applier.

use std::fmt;

use synapse_wal_types::ErrorClass;
use tokio_postgres::error::{DbError, Severity, SqlState};

/// What the applier does about an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// Roll back and try a smaller batch: after a deadlock, a lock timeout or a cancelled statement.
    Smaller,
    /// Roll back, and take rows that may exclude each other through the exact path: after a violation of a unique or
    /// exclusion constraint.
    Exact,
    /// Connect again and repeat the whole start.
    Reconnect,
    /// Roll back and wait until the catalogue has changed: a table or column is missing, or is of another kind.
    Catalogue,
    /// Fetch the values that the error names, and call again. The transaction is still usable.
    Fetch,
    /// Only an operator can help.
    Operator,
}

/// An error of the server, by field. Neither `Display` nor `Debug` shows row values. The server's detail can hold them,
/// and for data exceptions its message too, so the caller must ask for both explicitly.
#[derive(Clone, PartialEq, Eq)]
pub struct Refusal {
    code: SqlState,
    severity: Option<Severity>,
    message: String,
    detail: Option<String>,
    /// Schema of the table concerned.
    pub schema: Option<String>,
    /// The table concerned.
    pub table: Option<String>,
    /// The column concerned.
    pub column: Option<String>,
    /// The constraint concerned.
    pub constraint: Option<String>,
}

impl Refusal {
    pub(crate) fn new(error: &DbError) -> Self {
        let own = |text: Option<&str>| text.map(ToOwned::to_owned);
        Refusal {
            code: error.code().clone(),
            severity: error.parsed_severity(),
            message: error.message().to_owned(),
            detail: own(error.detail()),
            schema: own(error.schema()),
            table: own(error.table()),
            column: own(error.column()),
            constraint: own(error.constraint()),
        }
    }

    /// The five characters of SQLSTATE.
    #[must_use]
    pub fn code(&self) -> &str {
        self.code.code()
    }

    /// The server's message. It may show values of rows.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.message
    }

    /// The server's detail, such as the key of a duplicate. It can show values of rows, so it must not be logged.
    #[must_use]
    pub fn detail(&self) -> Option<&str> {
        self.detail.as_deref()
    }

    /// Whether the server ended the session with this error.
    pub(crate) fn is_fatal(&self) -> bool {
        matches!(self.severity, Some(Severity::Fatal | Severity::Panic))
    }

    /// What the applier does about it.
    #[must_use]
    pub fn remedy(&self) -> Remedy {
        let code = self.code();
        if self.is_fatal() {
            return Remedy::Reconnect;
        }
        match code {
            "40P01" | "40001" | "55P03" | "57014" => Remedy::Smaller,
            "23505" | "23P01" => Remedy::Exact,
            // Undefined schema, table, column, function, object, type; a column that cannot be written; a table of
            // another kind.
            "3F000" | "42P01" | "42703" | "42883" | "42704" | "428C9" | "42809" | "0A000" | "55000" => {
                Remedy::Catalogue
            }
            _ if matches!(&code[..2], "08" | "53" | "57" | "58") => Remedy::Reconnect,
            _ => Remedy::Operator,
        }
    }

    /// The class by which retry loops decide.
    #[must_use]
    pub fn class(&self) -> ErrorClass {
        match self.remedy() {
            Remedy::Smaller | Remedy::Exact | Remedy::Reconnect => ErrorClass::Transient,
            Remedy::Catalogue | Remedy::Fetch | Remedy::Operator if self.code() == "25P02" => ErrorClass::Bug,
            Remedy::Catalogue | Remedy::Fetch | Remedy::Operator => ErrorClass::Definite,
        }
    }
}

/// "configuration_limit_exceeded": what the applier's sessions meet is the limit of replication origins.
const CONFIGURATION_LIMIT: &str = "53400";
const MORE_ORIGINS: &str = "; hint: raise max_replication_slots (from PostgreSQL 18 on max_active_replication_origins) and restart the \
     server: each peer takes a replication origin, and the earlier one of a peer that was resynced stays for a while";

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Class 22 is "data exception": its messages quote the value.
        if self.code().starts_with("22") {
            f.write_str("data exception")?;
        } else {
            f.write_str(&self.message)?;
        }
        write!(f, " (SQLSTATE {})", self.code())?;
        if let (Some(schema), Some(table)) = (&self.schema, &self.table) {
            write!(f, " on {schema}.{table}")?;
        }
        if let Some(column) = &self.column {
            write!(f, ", column {column}")?;
        }
        if let Some(constraint) = &self.constraint {
            write!(f, ", constraint {constraint}")?;
        }
        if self.code() == CONFIGURATION_LIMIT {
            f.write_str(MORE_ORIGINS)?;
        }
        Ok(())
    }
}

impl fmt::Debug for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Refusal({self})")
    }
}
