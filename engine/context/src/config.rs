//! The configuration file.

pub mod access;
mod archive;
mod checks;
mod conflicts;
pub mod endpoint;
pub mod reload;

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Deserializer};
use synapse_engine_identity::{CellName, NodeId, Region};
use synapse_engine_transport::ClusterName;
use synapse_engine_transport::cert::ValidFor;
use synapse_wal_client::Dsn;

use crate::writers::Writers;

pub use archive::ArchiveSection;
pub use checks::ChecksSection;
pub use conflicts::ConflictsSection;
pub use synapse_wal_types::Bytes;

/// `synapse.toml`: the daemon's whole configuration.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Config {
    /// `[node]`
    pub node: NodeSection,
    /// `[postgres]`
    pub postgres: PostgresSection,
    /// `[cluster]`
    pub cluster: ClusterSection,
    /// `[api]`
    pub api: ApiSection,
    /// `[replication]`
    #[serde(default)]
    pub replication: ReplicationSection,
    /// `[conflicts]`
    #[serde(default)]
    pub conflicts: ConflictsSection,
    /// `[schema]`
    #[serde(default)]
    pub schema: SchemaSection,
    /// `[endpoint]`. With it, the node serves the clients of all endpoints.
    #[serde(default)]
    pub endpoint: Option<endpoint::EndpointSection>,
    /// `[archive]`
    #[serde(default)]
    pub archive: Option<ArchiveSection>,
    /// `[checks]`
    #[serde(default)]
    pub checks: ChecksSection,
    /// `[tls]`. Without it, the cluster issues this node's certificate.
    #[serde(default)]
    pub tls: Option<TlsSection>,
    /// The file as it was read.
    #[serde(skip)]
    pub file: Option<reload::File>,
    /// The choice that the daemon runs with, from [`crate::writers::choose`].
    #[serde(skip)]
    pub writers: Writers,
}

/// `[node]`: this node.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct NodeSection {
    /// The node's name. It is unique in the cluster and the same as in the node's certificate.
    pub name: NodeId,
    /// The directory for journals and state. It is created if it does not exist.
    pub data_dir: PathBuf,
    /// The cell that the node joins. It holds the rows of that cell only.
    #[serde(default)]
    pub cell: CellName,
    /// Where its machine is.
    pub region: Option<Region>,
}

/// `[postgres]`: the node's server.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct PostgresSection {
    /// The connection string. It is never shown with its password.
    #[serde(deserialize_with = "parsed")]
    pub dsn: Dsn,
}

/// `[cluster]`: the cluster and its members.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ClusterSection {
    /// The cluster's name, the same on every node.
    #[serde(deserialize_with = "parsed")]
    pub name: ClusterName,
    /// The address on which this node accepts links.
    pub listen: SocketAddr,
    /// The address that peers dial, if it differs from `listen`.
    #[serde(default)]
    pub advertise: Option<String>,
    /// The link addresses of all peers, `host:port`.
    #[serde(default)]
    pub join: Vec<String>,
    /// Who may write. Without it the node follows the cluster, and a new cluster has one writer.
    pub writers: Option<Writers>,
    /// For how long the certificates are valid that this node issues: its own, and those of new nodes and endpoints.
    #[serde(default = "certificate_validity", deserialize_with = "parsed")]
    pub certificate_validity: ValidFor,
    /// For how long a certificate authority is valid that this node makes.
    #[serde(default = "authority_validity", deserialize_with = "parsed")]
    pub authority_validity: ValidFor,
}

const fn certificate_validity() -> ValidFor {
    ValidFor::NODE
}

const fn authority_validity() -> ValidFor {
    ValidFor::AUTHORITY
}

/// `[api]`: the HTTP interface for operators and monitoring.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ApiSection {
    /// A loopback address.
    pub listen: SocketAddr,
    /// A second address, which may be on a network. It serves monitoring only: the page, metrics, health and status.
    #[serde(default)]
    pub metrics_listen: Option<SocketAddr>,
    /// The file with the bearer token that requests need if they change something.
    pub token_file: PathBuf,
    /// Whether requests to `listen` need a token also if they only read. Health checks never do.
    #[serde(default)]
    pub require_token: bool,
}

/// `[replication]`: limits.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct ReplicationSection {
    /// Tables that are not replicated: `schema.table`, where `*` stands for any run of characters.
    pub exclude: Vec<String>,
    /// Settings of the server that do not follow the writer's.
    pub local_settings: Vec<String>,
    /// How far a commit's time may lie ahead of the majority's clock. Transactions beyond that are held back.
    #[serde(deserialize_with = "duration")]
    pub max_clock_skew: Duration,
    /// The size of the journals on disk, all origins together. Beyond it the slot is not confirmed any further.
    pub journal_limit: Bytes,
    /// About how much memory the daemon may use.
    pub memory_limit: Bytes,
    /// How many nodes the cluster can ever have. The values of sequences are divided among so many nodes.
    pub max_nodes: u16,
    /// For how long a member must have been away before the others go on without it. They do so only when a journal is
    /// nearly full.
    #[serde(deserialize_with = "duration")]
    pub give_up_after: Duration,
}

/// `[schema]`: schema changes.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct SchemaSection {
    /// The mode that this node asks for. Without it the node follows the cluster.
    pub changes: Option<crate::schema::Mode>,
}

/// `[tls]`: the files for the links between nodes.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct TlsSection {
    /// The certificate of the cluster's authority.
    pub ca: PathBuf,
    /// This node's certificate.
    pub certificate: PathBuf,
    /// This node's private key, readable by the daemon's user only.
    pub key: PathBuf,
}

impl Default for ReplicationSection {
    fn default() -> Self {
        ReplicationSection {
            exclude: Vec::new(),
            local_settings: Vec::new(),
            max_clock_skew: Duration::from_secs(5),
            journal_limit: Bytes(50 << 30),
            memory_limit: Bytes(256 << 20),
            max_nodes: 16,
            give_up_after: Duration::from_secs(60),
        }
    }
}

fn parsed<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: FromStr,
    T::Err: fmt::Display,
{
    String::deserialize(deserializer)?
        .parse()
        .map_err(serde::de::Error::custom)
}

fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    humantime::parse_duration(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

/// Why the configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// A key, a type or a value is wrong. The text names line and column.
    #[error("{}: {what}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// What is wrong and what was expected.
        what: String,
    },
}

fn load<T>(path: &Path, parse: fn(&str) -> Result<T, String>) -> Result<(T, reload::File), ConfigError> {
    let text = std::fs::read_to_string(path).map_err(|source| ConfigError::Read {
        path: path.to_owned(),
        source,
    })?;
    let parsed = parse(&text).and_then(|config| Ok((config, reload::File::of(path, &text)?)));
    parsed.map_err(|what| ConfigError::Invalid {
        path: path.to_owned(),
        what,
    })
}

impl Config {
    /// Reads and checks the file.
    ///
    /// # Errors
    /// [`ConfigError`], which names the place in the file.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let (config, file) = load(path, Self::parse)?;
        let file = Some(file);
        Ok(Config { file, ..config })
    }

    /// Who may write, if this file says so.
    #[must_use]
    pub fn asked_writers(&self) -> Option<Writers> {
        let writes_here = self
            .endpoint
            .as_ref()
            .is_some_and(|it| it.writes == endpoint::Writes::Nearest);
        writes_here.then_some(Writers::Many).or(self.cluster.writers)
    }

    /// Checks a configuration's text.
    ///
    /// # Errors
    /// What is wrong, with line and column if it can be located.
    pub fn parse(text: &str) -> Result<Self, String> {
        let config: Config = toml::from_str(text).map_err(|error| error.to_string().trim_end().to_owned())?;
        if !config.api.listen.ip().is_loopback() {
            return Err(format!(
                "[api] listen = \"{}\": expected a loopback address; hint: metrics-listen serves monitoring on a network",
                config.api.listen
            ));
        }
        if config.replication.memory_limit < Bytes(64 << 20) {
            return Err("[replication] memory-limit: expected at least \"64MB\"".to_owned());
        }
        if config.replication.journal_limit < Bytes(64 << 20) {
            return Err("[replication] journal-limit: expected at least \"64MB\"".to_owned());
        }
        if config.node.cell.is_main() && usize::from(config.replication.max_nodes) < config.cluster.join.len() + 1 {
            return Err(format!(
                "[replication] max-nodes = {}: the cluster has {} nodes already",
                config.replication.max_nodes,
                config.cluster.join.len() + 1
            ));
        }
        if config.cluster.authority_validity < config.cluster.certificate_validity {
            return Err("[cluster] authority-validity: expected at least certificate-validity".to_owned());
        }
        if config
            .cluster
            .writers
            .is_some_and(|it| Some(it) != config.asked_writers())
        {
            return Err("[endpoint] writes = \"nearest\": expected [cluster] writers = \"many\"".to_owned());
        }
        config.conflicts.check()?;
        config
            .endpoint
            .as_ref()
            .map_or(Ok(()), endpoint::EndpointSection::check)?;
        config.archive.as_ref().map_or(Ok(()), ArchiveSection::check)?;
        config.checks.check(config.archive.is_some())?;
        for pattern in &config.replication.exclude {
            pattern
                .parse::<synapse_engine_setup::Pattern>()
                .map_err(|error| format!("[replication] exclude: {error}"))?;
        }
        if config.cluster.join.iter().any(|peer| !peer.contains(':')) {
            return Err("[cluster] join: expected addresses as \"host:port\"".to_owned());
        }
        Ok(config)
    }
}

#[cfg(test)]
mod tests;
