//! What a running endpoint takes from its changed file.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use toml::{Table, Value};

use super::endpoint::{EndpointSection, Standalone};
use super::{Config, ConfigError};

const SECTION: &str = "endpoint";
/// The keys of `[endpoint]` that only the clients' side reads, and that size nothing at the start.
pub const RELOADED: [&str; 21] = [
    "pool",
    "pool-size",
    "roles",
    "max-connections",
    "gather-limit",
    "wait-timeout",
    "idle-timeout",
    "idle-in-transaction-timeout",
    "query-timeout",
    "split",
    "balance",
    "max-lag",
    "read-your-writes",
    "auth",
    "rules",
    "proxy-from",
    "certificate",
    "key",
    "certificate-names",
    "client-ca",
    "require-tls",
];

/// A configuration file as it was when the daemon started.
#[derive(Clone, derive_more::Debug)]
pub struct File {
    path: PathBuf,
    /// It may have a password.
    #[debug(skip)]
    table: Arc<Table>,
}

/// The outcome of reading it again.
#[derive(Debug)]
pub struct Reloaded {
    /// What counts from now on.
    pub endpoint: EndpointSection,
    /// The other keys that have changed. They count after a restart.
    pub pending: Vec<String>,
}

impl File {
    pub(super) fn of(path: &Path, text: &str) -> Result<File, String> {
        Ok(File {
            path: path.to_owned(),
            table: Arc::new(text.parse().map_err(|error: toml::de::Error| error.to_string())?),
        })
    }

    /// One of its sections.
    pub fn section(&self, name: &str) -> Option<&Table> {
        self.table.get(name)?.as_table()
    }

    /// Reads it again.
    ///
    /// # Errors
    /// If the daemon could not start with it, or its new values do not fit those that stay.
    pub fn reload(&self) -> Result<Reloaded, ConfigError> {
        let now = match self.table.contains_key("postgres") {
            true => Config::load(&self.path)?.file,
            false => Standalone::load(&self.path)?.file,
        };
        let now = now.expect("it was read from a file");
        let (mut endpoint, mut pending) = (self.section(SECTION).cloned().unwrap_or_default(), Vec::new());
        for section in BTreeSet::from_iter(self.table.keys().chain(now.table.keys())) {
            let [old, new] = [self, &now].map(|it| it.section(section).cloned().unwrap_or_default());
            for key in BTreeSet::from_iter(old.keys().chain(new.keys())) {
                match new.get(key) {
                    value if value == old.get(key) => {}
                    _ if section != SECTION || !RELOADED.contains(&key.as_str()) => {
                        pending.push(format!("[{section}] {key}"));
                    }
                    Some(value) => drop(endpoint.insert(key.clone(), value.clone())),
                    None => drop(endpoint.remove(key)),
                }
            }
        }
        let invalid = |what| ConfigError::Invalid {
            path: self.path.clone(),
            what,
        };
        let endpoint = Value::Table(endpoint).try_into::<EndpointSection>();
        let endpoint = endpoint.map_err(|error| invalid(error.to_string()))?;
        endpoint.check().map_err(invalid)?;
        Ok(Reloaded { endpoint, pending })
    }
}
