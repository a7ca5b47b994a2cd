//! The messages of tunnel protocol 1.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, NodeId, Origin, Region, VersionVector};
use synapse_shard_classify::Catalog;
use synapse_shard_map::Placement;
use synapse_shard_oids::Types;
use synapse_shard_twophase::{Name, ServerProcess, Wait, WriterRequest};
use synapse_wal_types::Lsn;

use crate::Appended;

/// The first message of a tunnel. The node answers all but the first with a `Result<(), String>`, and then passes bytes on.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Opening {
    /// A control connection, with a random number.
    Control(u64),
    /// A connection to the server. It ends with its control connection, so that a lost endpoint keeps no locks.
    Session {
        /// The number of the control connection.
        control: u64,
        /// [`GateState::id`].
        gate: u64,
    },
    /// A connection to the server for a cancel request.
    Cancel,
    /// Like [`Opening::Session`], but the writer of `main` answers the commands of replication. Version 0.2.0 closes the tunnel.
    Feed {
        /// The number of the control connection.
        control: u64,
        /// [`GateState::id`].
        gate: u64,
    },
}

/// What a node sends on a control connection. The endpoint sends numbered questions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum FromNode {
    /// A report comes at each change, and several times a second.
    Report(Box<Report>),
    /// The answer to the question with this number, or why there is none.
    Answer(u64, Result<Answer, String>),
    /// What an endpoint tells all endpoints, after [`NodeRequest::Subscribe`].
    Signal(Signal),
    /// After [`NodeRequest::KeepsLog`]: which entries of that log pass this filter, which is JSON? The answer has this number.
    List(u64, Vec<u8>),
}

/// What endpoints tell each other through a node. A signal may be lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Signal {
    /// A cancel request with this process id and secret has reached an endpoint that does not know the client.
    Cancel(u32, u32),
    /// The endpoint of that client has carried it out.
    Cancelled(u32),
    /// The node's server has too many connections, or too many of this role.
    Full(Option<String>),
}

/// What a node offers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The node.
    pub origin: Origin,
    /// The database that is replicated.
    pub database: String,
    /// Where it reaches the other members.
    pub peers: Vec<(NodeId, String)>,
    /// The latest epoch of the writer lease that it knows.
    pub epoch: u64,
    /// The gate of the writer, if it is the writer of that epoch.
    pub writer: Option<GateState>,
    /// The gate for all else, if its server can be used.
    pub general: Option<GateState>,
    /// Why it takes no new clients.
    pub unfit: Option<String>,
    /// Whether a query there may see rows of a void commit.
    pub in_doubt: bool,
    /// Whether commits through the writer's gate are to be provisional.
    pub provisional: bool,
    /// Whether it is drained, or about to stop.
    pub leaving: bool,
    /// Whether commits on its server can wait for a quorum.
    pub synchronous: bool,
    /// How many nodes make a quorum.
    pub quorum: usize,
    /// The node's share of the readers.
    pub weight: u16,
    /// What a query there sees.
    pub applied: VersionVector,
    /// What its journal holds durably.
    pub durable: VersionVector,
    /// What it had applied when it became the writer.
    pub inherited: VersionVector,
    /// Changes with its [`Catalog`] and its [`Types`]; 0 while it has none.
    pub catalog: u64,
    /// The names of the prepared transactions on its server. `None` if it cannot tell.
    pub prepared: Appended<Option<Vec<String>>>,
    /// The nodes that were removed from the cluster.
    pub removed: Appended<Vec<Origin>>,
    /// Changes with its functions, and with what calls them.
    pub code: Appended<u64>,
    /// Whether it passes [`Signal`]s on. A node that does not would close the connection.
    pub passes_signals: Appended<bool>,
    /// Whether its sequences count for the cluster while it is the writer.
    pub reserves: Appended<bool>,
    /// Not 0 while new code may commit on its server. The node waits for [`NodeRequest::Heard`] with this number.
    pub announcement: Appended<Option<u64>>,
    /// The node's cell. Peers, epoch and positions are that cell's.
    pub cell: Appended<CellName>,
    /// `None` in a cluster that has never had a second cell. Otherwise the node wants [`NodeRequest::Routes`].
    pub cells: Appended<Option<CellsReport>>,
    /// The secret by which an endpoint vouches for its clients' addresses. A node that has one takes [`NodeRequest::KeepsLog`].
    pub seal: Appended<Option<[u8; 32]>>,
    /// Whether all members of its cell know carriers. Only then may it get the requests about those.
    pub carries: Appended<bool>,
    /// The settings in which the server of `main` differs from its own, with the values there.
    pub defaults: Appended<Vec<(String, String)>>,
    /// Whether its server can prove the order of commits, and it takes [`WriterRequest::PauseAll`].
    pub proves_order: Appended<bool>,
    /// How its database compares or stores texts otherwise than that of `main`.
    pub other_locale: Appended<Option<String>>,
    /// Whether its database is being imported, so that no client may use it.
    pub imports: Appended<bool>,
    /// Where its machine is.
    pub region: Appended<Option<Region>>,
    /// To the farthest member of another region.
    pub round_trip: Appended<std::time::Duration>,
    /// Its server's `pg_hba.conf`. Only a node that tells of it takes [`NodeRequest::Admit`].
    pub hba: Appended<Option<HbaReport>>,
    /// Whether it has the key of the cluster's authority, and takes [`NodeRequest::Certify`].
    pub certifies: Appended<bool>,
}

/// What a node has last seen of its server's `pg_hba.conf`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HbaReport {
    /// The same on nodes whose lines for clients of endpoints are the same. `None` while it does not know them.
    pub digest: Option<u64>,
    /// No line lets a client of another machine in.
    pub is_local_only: bool,
    /// What is wrong with it, with a hint.
    pub trouble: Option<String>,
}

impl HbaReport {
    /// What operators are told of a file that [`is_local_only`](HbaReport::is_local_only).
    pub const LOCAL_ONLY: &str = "lets no client of another machine in through the endpoint; hint: add a line like \
        `hostssl DATABASE ROLE 10.0.0.0/8 scram-sha-256` on all nodes, and reload them";
}

/// A client that wants to sign in, as `pg_hba.conf` sees it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Applicant {
    /// Its role.
    pub role: String,
    /// `None` for the console, which counts as the cluster's database.
    pub database: Option<String>,
    /// `None` on the machine of an endpoint that has no server. The node knows from where that endpoint connects.
    pub address: Option<IpAddr>,
    /// How it has connected.
    pub channel: Channel,
}

/// A client's connection to an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Channel {
    /// Without TLS.
    Clear,
    /// With TLS, and without a certificate of the client.
    Encrypted,
    /// With a certificate of `client-ca`, which has this common name.
    Certified(Option<String>),
}

/// What `pg_hba.conf` says of an [`Applicant`], from the least strict to the strictest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Admission {
    /// It asks for nothing more.
    Granted,
    /// It asks for the role's password.
    WithPassword,
    /// It does not admit the client, or the endpoint cannot prove that it does.
    Refused {
        /// The message for the client.
        why: String,
        /// The way out.
        hint: String,
    },
}

/// What a node knows of a cluster of several cells.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CellsReport {
    /// The placement of the node's own cell.
    pub placement: Placement,
    /// Where it reaches the members of the other cells.
    pub others: Vec<(CellName, NodeId, String)>,
}

impl Report {
    /// Whether the node is one of several.
    #[must_use]
    pub fn has_peers(&self) -> bool {
        self.peers.iter().any(|(node, _)| *node != self.origin.node)
    }
}

/// A gate that is not shut.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GateState {
    /// No other gate has it.
    pub id: u64,
    /// Changes when the server starts, or recovers from a crash.
    pub server_run: u64,
    /// Transactions may end, and none may begin.
    pub closing: bool,
}

/// What an endpoint asks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum NodeRequest {
    /// The endpoint lives. It gets no answer.
    Ping,
    /// How may this role sign in?
    Role(String),
    /// What do functions and relations do?
    Catalog,
    /// What does a query there see now?
    Position,
    /// Is this applied there? The node waits a moment for it.
    Applied(VersionVector),
    /// Does this run of the server still take connections?
    Lives(u64),
    /// What became of this commit?
    Outcome(Doubt),
    /// Which numbers do the types have there?
    Types,
    /// The endpoint wants the signals. It gets no answer.
    Subscribe,
    /// For all endpoints that want it. It gets no answer.
    Signal(Signal),
    /// The endpoint has acted on this [`Report::announcement`]. It gets no answer.
    Heard(u64),
    /// The endpoint sends no further statement without its route. It gets no answer.
    Routes,
    /// The node is to read its placement. The report of that comes before the answer.
    Placement,
    /// For the writer of a cluster of several cells.
    Branch(WriterRequest),
    /// Who waits for a lock there? These processes are branches of the endpoint's transactions that wait in some cell.
    Waits(Vec<(ServerProcess, Name)>),
    /// The endpoint ends this deadlock. The first wait is the victim's, in this node's cell. It gets no answer.
    Deadlock(Vec<Wait>),
    /// For the writer of `main`: each shard has had so many more transactions. It gets no answer.
    Load(Vec<u64>),
    /// The endpoint has no server, and so an audit log of its own. This is its name, with a random number. It gets no answer.
    KeepsLog(NodeId, u64),
    /// The answer to [`FromNode::List`], in JSON. It gets no answer.
    Entries(u64, Result<Vec<u8>, String>),
    /// What does `pg_hba.conf` say of this client?
    Admit(Box<Applicant>),
    /// The endpoint wants a certificate for these host names and addresses, and the key of this signing request.
    Certify(Vec<String>, Vec<u8>),
}

/// What a node answers.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each answers the question of its name")]
pub enum Answer {
    Role(Option<Role>),
    Catalog(Box<Catalog>),
    Position(VersionVector),
    Whether(bool),
    Outcome(Outcome),
    Types(Types),
    Stream(u64),
    Waits(Vec<Wait>),
    /// The request will not succeed when it is asked again.
    Refused(String),
    Admission(Admission),
    /// As PEM.
    Certificate(String),
}

/// A role of the server.
#[derive(Clone, derive_more::Debug, Serialize, Deserialize)]
#[debug("Role {{ .. }}")]
pub struct Role {
    /// `rolpassword`, unless it has expired.
    pub secret: Option<String>,
    /// The role's OID on this node.
    pub number: u32,
    /// The role has `LOGIN`.
    pub may_log_in: bool,
    /// The role has `CONNECT` on the database.
    pub may_connect: bool,
    /// The role is a superuser.
    pub superuser: bool,
    /// The role is a member of `pg_monitor`.
    pub monitors: bool,
    /// The role is a member of `pg_signal_backend`.
    pub signals: bool,
    /// Changes when its open connections are outdated.
    pub revision: String,
    /// The database has a `login` event trigger.
    pub has_login_trigger: Appended<bool>,
    /// The role's own `synchronous_commit`, or else the database's, is `remote_apply`.
    pub awaits_apply: Appended<bool>,
    /// The settings that `ALTER ROLE` and `ALTER DATABASE` give it, in lower case.
    pub own_settings: Appended<Vec<String>>,
}

/// A commit that was sent and not answered.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Doubt {
    /// The node.
    pub origin: Origin,
    /// [`GateState::server_run`].
    pub server_run: u64,
    /// The transaction's id, with its epoch.
    pub xid: u64,
    /// A position before the commit.
    pub after: Lsn,
    /// The commit's term, if it is provisional.
    pub term: Option<u64>,
}

/// What one node knows of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The commit has happened, at this position of its node's stream or before.
    Committed(Lsn),
    /// The commit will never happen, or it is void.
    Aborted,
    /// This node cannot tell, or not yet.
    Unknown,
}
