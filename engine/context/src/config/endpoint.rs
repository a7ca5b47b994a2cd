//! `[endpoint]`, and the file of an endpoint that runs without a server.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::{NonZeroU8, NonZeroU16, NonZeroU32};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Deserializer};
use synapse_engine_transport::ClusterName;
use synapse_engine_transport::cert::is_host;

use super::access::{Network, Rule, some_rules};
use super::reload::File;
use super::{Bytes, ConfigError, NodeSection, ReplicationSection, TlsSection, duration, parsed};

/// `[endpoint]`: the address for applications.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct EndpointSection {
    /// The port that leads to the writer.
    pub listen: Option<SocketAddr>,
    /// The port that leads to nodes that read.
    pub read_listen: Option<SocketAddr>,
    /// For how long a client has a server connection.
    pub pool: Pool,
    /// Server connections for each role, node and port.
    pub pool_size: NonZeroU16,
    /// What differs for some roles.
    pub roles: BTreeMap<String, RoleSection>,
    /// Server connections to each node, of all roles and ports together.
    pub max_connections: Option<NonZeroU16>,
    /// Clients of both ports together.
    pub max_clients: NonZeroU32,
    /// The memory for the messages, settings and prepared statements of all clients together.
    pub client_memory: Bytes,
    /// The most rows that one statement may gather from several cells, as text.
    pub gather_limit: Bytes,
    /// How long a client waits for a server connection, and for the outcome of a commit.
    #[serde(deserialize_with = "duration")]
    pub wait_timeout: Duration,
    /// For how long a client may be silent between two transactions.
    #[serde(deserialize_with = "some_duration")]
    pub idle_timeout: Option<Duration>,
    /// The same within one.
    #[serde(deserialize_with = "some_duration")]
    pub idle_in_transaction_timeout: Option<Duration>,
    /// For how long a statement may run, whatever its session has set.
    #[serde(deserialize_with = "some_duration")]
    pub query_timeout: Option<Duration>,
    /// Threads that serve clients.
    pub threads: NonZeroU8,
    /// Which node gets writes.
    pub writes: Writes,
    /// Of the nodes that are fit, one with the highest becomes the writer. One with 0 never does.
    pub priority: u16,
    /// The writer hands over to a node with a higher priority that has been fit for so long.
    #[serde(deserialize_with = "some_duration")]
    pub return_after: Option<Duration>,
    /// What commits wait for.
    pub quorum: Quorum,
    /// How many nodes make a quorum, if more than a majority.
    pub quorum_size: Option<NonZeroU8>,
    /// After this wait commits go on without a quorum.
    #[serde(deserialize_with = "some_duration")]
    pub quorum_degrade_after: Option<Duration>,
    /// For how long the writer may be silent.
    #[serde(deserialize_with = "duration")]
    pub failover_after: Duration,
    /// Whether lone reads on the writer port go to other nodes.
    pub split: bool,
    /// How a reader's node is chosen.
    pub balance: Balance,
    /// This node's share with [`Balance::Weighted`].
    pub weight: NonZeroU16,
    /// A node that is further behind gets no readers.
    #[serde(deserialize_with = "duration")]
    pub max_lag: Duration,
    /// Whether a read sees all that the writer had committed when it began.
    pub read_your_writes: bool,
    /// How clients sign in.
    pub auth: Auth,
    /// Who may sign in from where.
    #[serde(deserialize_with = "some_rules")]
    pub rules: Vec<Rule>,
    /// Connections from here begin with a header of the PROXY protocol.
    pub proxy_from: Vec<Network>,
    /// Whether superusers may sign in from other machines.
    pub superusers: bool,
    /// Other databases of the server that may stay on one node. A `*` stands for any characters.
    pub local_databases: Vec<String>,
    /// Whether this node takes the passwords of ordinary roles from the writer.
    pub follow_passwords: bool,
    /// The certificate for clients, with its chain.
    pub certificate: Option<PathBuf>,
    /// Its key.
    pub key: Option<PathBuf>,
    /// Further names and addresses for the certificate that the cluster issues in its place.
    pub certificate_names: Vec<String>,
    /// Whether clients without TLS are refused.
    pub require_tls: bool,
    /// The authorities of clients' certificates.
    pub client_ca: Option<PathBuf>,
}

/// `[endpoint.roles.NAME]`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
#[expect(missing_docs, reason = "they stand for those of the section")]
pub struct RoleSection {
    pub pool: Option<Pool>,
    pub pool_size: Option<NonZeroU16>,
}

/// `pool`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "PgBouncer's words")]
pub enum Pool {
    Session,
    Transaction,
    Statement,
}

/// `writes`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Writes {
    /// The holder of the writer lease.
    One,
    /// The endpoint's own node, as long as it can be used.
    Nearest,
}

/// `quorum`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Quorum {
    /// The server's `synchronous_commit` decides.
    Off,
    /// A quorum has the transaction on disk.
    Durable,
    /// A quorum has applied it, too.
    Applied,
}

/// `balance`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Balance {
    /// The node with the fewest clients of this endpoint.
    LeastConnections,
    /// Each in turn.
    RoundRobin,
    /// In turn, as often as its weight says.
    Weighted,
    /// The same node for the same role, `application_name` and client address.
    ConsistentHash,
}

/// `auth`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Auth {
    /// With the role's password.
    Scram,
    /// Without a password.
    Trust,
}

impl Default for EndpointSection {
    fn default() -> Self {
        EndpointSection {
            listen: None,
            read_listen: None,
            pool: Pool::Transaction,
            pool_size: NonZeroU16::new(20).expect("it is not 0"),
            max_clients: NonZeroU32::new(10_000).expect("it is not 0"),
            client_memory: Bytes(320 << 20),
            gather_limit: Bytes(64 << 20),
            wait_timeout: Duration::from_secs(30),
            roles: BTreeMap::new(),
            max_connections: None,
            idle_timeout: None,
            idle_in_transaction_timeout: None,
            query_timeout: None,
            priority: Self::PRIORITY,
            return_after: None,
            rules: Vec::new(),
            proxy_from: Vec::new(),
            client_ca: None,
            threads: NonZeroU8::MIN,
            writes: Writes::One,
            quorum: Quorum::Durable,
            quorum_size: None,
            quorum_degrade_after: None,
            failover_after: Duration::from_secs(1),
            split: false,
            balance: Balance::LeastConnections,
            weight: NonZeroU16::MIN,
            max_lag: Duration::from_secs(5),
            read_your_writes: true,
            auth: Auth::Scram,
            superusers: false,
            local_databases: Vec::new(),
            follow_passwords: true,
            certificate: None,
            key: None,
            certificate_names: Vec::new(),
            require_tls: false,
        }
    }
}

impl EndpointSection {
    /// Whether `local-databases` names this one.
    #[must_use]
    pub fn is_local_database(&self, name: &str) -> bool {
        self.local_databases
            .iter()
            .any(|it| synapse_engine_setup::fits(it, name))
    }

    /// That of a node which does not say.
    pub const PRIORITY: u16 = 100;

    /// For how long a client of this role has a server connection.
    pub fn pool_of(&self, role: &str) -> Pool {
        self.roles.get(role).and_then(|it| it.pool).unwrap_or(self.pool)
    }

    /// The size of its pools.
    pub fn pool_size_of(&self, role: &str) -> usize {
        let own = self.roles.get(role).and_then(|it| it.pool_size);
        own.unwrap_or(self.pool_size).get().into()
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let on_network = self
            .listen
            .iter()
            .chain(&self.read_listen)
            .any(|address| !address.ip().is_loopback());
        if self.auth == Auth::Trust && (on_network || !self.proxy_from.is_empty()) {
            return Err("[endpoint] auth = \"trust\": expected loopback addresses only, and no proxy-from".to_owned());
        }
        self.rules.iter().try_for_each(|rule| rule.check(self.auth))?;
        if self.certificate.is_some() != self.key.is_some() {
            return Err("[endpoint] certificate and key need each other; hint: name both, or neither".to_owned());
        }
        if self.key.is_some() && !self.certificate_names.is_empty() {
            return Err(
                "[endpoint] certificate-names cannot change a certificate of yours; hint: leave one out".to_owned(),
            );
        }
        if let Some(name) = self.certificate_names.iter().find(|name| !is_host(name)) {
            return Err(format!(
                "[endpoint] certificate-names: {name:?} is no host name or address"
            ));
        }
        if self.client_ca.is_none() && self.rules.iter().any(|rule| rule.login.needs_certificate()) {
            return Err("[[endpoint.rules]] ask for a certificate; hint: name its authority in client-ca".to_owned());
        }
        let timeouts = [self.idle_timeout, self.idle_in_transaction_timeout, self.query_timeout];
        let allowed = Duration::from_millis(100)..=Duration::from_secs(30 * 24 * 3600);
        if timeouts.iter().flatten().any(|it| !allowed.contains(it)) {
            return Err("[endpoint] idle-timeout, idle-in-transaction-timeout and query-timeout: expected \"100ms\" to \"30d\"; hint: leave one out to turn it off".to_owned());
        }
        if self
            .return_after
            .is_some_and(|it| it < self.failover_after || it > *allowed.end())
        {
            return Err(
                "[endpoint] return-after: expected failover-after to \"30d\"; hint: leave it out to keep the writer"
                    .to_owned(),
            );
        }
        // A server takes no message of 1 GB.
        if !(Bytes(64 << 10)..=Bytes(768 << 20)).contains(&self.gather_limit) {
            return Err("[endpoint] gather-limit: expected \"64kB\" to \"768MB\"".to_owned());
        }
        if self.client_memory < Bytes(32 << 20) {
            return Err("[endpoint] client-memory: expected at least \"32MB\"".to_owned());
        }
        for (key, time) in [
            ("failover-after", self.failover_after),
            ("wait-timeout", self.wait_timeout),
            ("max-lag", self.max_lag),
        ] {
            if !(Duration::from_millis(500)..=Duration::from_secs(3600)).contains(&time) {
                return Err(format!("[endpoint] {key}: expected \"500ms\" to \"1h\""));
            }
        }
        Ok(())
    }
}

fn some_duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    duration(deserializer).map(Some)
}

/// The configuration of `synapsed endpoint`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Standalone {
    /// `[node]`: the name in its certificate, and where that is kept.
    pub node: NodeSection,
    /// `[cluster]`
    pub cluster: Nodes,
    /// `[endpoint]`
    pub endpoint: EndpointSection,
    /// `[api]`
    pub api: Option<Monitoring>,
    /// `[replication]`: only `max-nodes` counts, when a token is used.
    #[serde(default)]
    pub replication: ReplicationSection,
    /// `[tls]`. Without it, the cluster issues the certificate.
    pub tls: Option<TlsSection>,
    /// The file as it was read.
    #[serde(skip)]
    pub file: Option<File>,
}

/// `[cluster]` of `synapsed endpoint`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Nodes {
    /// The cluster's name.
    #[serde(deserialize_with = "parsed")]
    pub name: ClusterName,
    /// Link addresses of nodes, the nearest first. They tell of the others.
    pub join: Vec<String>,
}

/// `[api]` of `synapsed endpoint`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Monitoring {
    /// The address for metrics and health.
    pub metrics_listen: SocketAddr,
}

impl Standalone {
    /// Reads and checks the file.
    ///
    /// # Errors
    /// [`ConfigError`], which names the place in the file.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let (config, file) = super::load(path, |text| {
            let config: Standalone = toml::from_str(text).map_err(|error| error.to_string().trim_end().to_owned())?;
            if config.cluster.join.is_empty() || config.cluster.join.iter().any(|node| !node.contains(':')) {
                return Err("[cluster] join: expected one or more addresses as \"host:port\"".to_owned());
            }
            if config.endpoint.listen.or(config.endpoint.read_listen).is_none() {
                return Err("[endpoint]: expected listen or read-listen".to_owned());
            }
            config.endpoint.check().map(|()| config)
        })?;
        let file = Some(file);
        Ok(Standalone { file, ..config })
    }
}
