use std::time::Duration;

use super::ServerVersion;
use crate::dsn::Dsn;

/// Which kind of session to ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `replication=database`: logical replication of the connection string's database, and SQL.
    Logical,
    /// `replication=true`: physical replication of the whole server.
    Physical,
    /// No replication: SQL with the role's own settings and timeouts.
    Ordinary,
}

/// `logical_decoding_work_mem`: how much of the transactions in progress the server holds in memory before it streams
/// or spills them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecodingMemory {
    kilobytes: u32,
}

impl DecodingMemory {
    /// The server's bounds (`guc_tables.c`), in kilobytes.
    const KILOBYTES: (u32, u32) = (64, 2_147_483_647);

    /// Converts bytes, and clamps the result to the server's bounds of 64 kB and 2 TB.
    #[must_use]
    pub fn from_bytes(bytes: u64) -> Self {
        let (min, max) = Self::KILOBYTES;
        DecodingMemory {
            kilobytes: u32::try_from(bytes / 1024).unwrap_or(max).clamp(min, max),
        }
    }
}

/// What a session sets at its start, beside what it always sets: formats that lose nothing and do not depend on the
/// server's configuration (`DateStyle`, `IntervalStyle`, `TimeZone`, `extra_float_digits`, `bytea_output`,
/// `lc_monetary`), `search_path = pg_catalog`, and no statement, transaction or idle timeout. `wal_sender_timeout` stays
/// the server's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// `client_encoding`; `UTF8` by default. A database in `SQL_ASCII` needs `SQL_ASCII`: the server converts nothing
    /// there and refuses what is not UTF-8. Physical sessions do not use it.
    pub client_encoding: String,
    /// `lock_timeout`; none by default.
    pub lock_timeout: Option<Duration>,
    /// `logical_decoding_work_mem`; the server's own value by default.
    pub decoding_memory: Option<DecodingMemory>,
    /// Further parameters, in order. They override those above. The role must be allowed to set them.
    pub parameters: Vec<(String, String)>,
}

impl Default for Session {
    fn default() -> Self {
        let client_encoding = "UTF8".to_owned();
        Session {
            client_encoding,
            lock_timeout: None,
            decoding_memory: None,
            parameters: Vec::new(),
        }
    }
}

/// Formats of values, and the search path. A physical session prints no values and does not set them.
const LOGICAL: [(&str, &str); 7] = [
    ("DateStyle", "ISO"),
    ("IntervalStyle", "postgres"),
    ("TimeZone", "UTC"),
    ("extra_float_digits", "3"),
    ("bytea_output", "hex"),
    ("lc_monetary", "C"),
    ("search_path", "pg_catalog"),
];

/// Timeouts that every session switches off: a stream may run for months and be idle for days.
const ALWAYS: [(&str, &str); 3] = [
    ("statement_timeout", "0"),
    ("idle_in_transaction_session_timeout", "0"),
    ("idle_session_timeout", "0"),
];

/// The first version that has `transaction_timeout`. Earlier ones refuse a startup message that names it.
const TRANSACTION_TIMEOUT_SINCE: u16 = 17;

impl Session {
    /// What is set once the server's version is known. The server decodes each transaction within one of its own, and
    /// an exported snapshot is a transaction too. A physical session holds none, and takes no SQL.
    pub(super) fn after_login(&self, kind: Kind, version: ServerVersion) -> Option<&'static str> {
        let is_chosen = self.parameters.iter().any(|(name, _)| name == "transaction_timeout");
        (kind == Kind::Logical && version.major >= TRANSACTION_TIMEOUT_SINCE && !is_chosen)
            .then_some("SET transaction_timeout = 0")
    }

    /// The startup message's parameters. On the server later ones override earlier ones, and all of them override
    /// `options`.
    pub(super) fn startup(&self, dsn: &Dsn, kind: Kind) -> Vec<(String, String)> {
        let mut all: Vec<(String, String)> = Vec::new();
        let mut add = |name: &str, value: &str| all.push((name.to_owned(), value.to_owned()));
        add("user", dsn.user());
        match kind {
            Kind::Logical => {
                add("database", dsn.database());
                add("replication", "database");
                add("client_encoding", &self.client_encoding);
                LOGICAL.iter().for_each(|(name, value)| add(name, value));
                if let Some(memory) = self.decoding_memory {
                    add("logical_decoding_work_mem", &format!("{}kB", memory.kilobytes));
                }
            }
            Kind::Physical => add("replication", "true"),
            Kind::Ordinary => {
                add("database", dsn.database());
                add("client_encoding", &self.client_encoding);
            }
        }
        if kind != Kind::Ordinary {
            ALWAYS.iter().for_each(|(name, value)| add(name, value));
            let lock_timeout = self.lock_timeout.unwrap_or_default();
            add("lock_timeout", &format!("{}ms", lock_timeout.as_millis()));
        }
        if let Some(name) = dsn.application_name() {
            add("application_name", name);
        }
        if let Some(options) = dsn.options() {
            add("options", options);
        }
        self.parameters.iter().for_each(|(name, value)| add(name, value));
        all
    }
}
