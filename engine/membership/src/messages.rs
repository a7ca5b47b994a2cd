//! What nodes ask of each other about the cluster.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use synapse_engine_identity::{CellName, NodeId, Origin, Region};
use synapse_wal_types::Lsn;

/// A question. Later versions of the program add some: a node that does not know one answers [`Reply::Unknown`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    /// A message of the metadata log.
    Log(Vec<u8>),
    /// How is the node placed in the cluster?
    Standing,
    /// Make me a member. My earlier incarnations are lost.
    Enter(Entrant),
    /// A question about the writer. It is answered with [`Reply::Log`].
    Writer(Vec<u8>),
    /// [`Question::Enter`] for another cell than `main`.
    EnterCell(CellName, Entrant),
    /// A question about shards, from a member of any cell. It is answered with [`Reply::Log`].
    Shards(Bytes),
    /// A question about the audit log, from a member of any cell. It is answered with [`Reply::Log`].
    Audit(Vec<u8>),
    /// How does the node's server compute? It is answered with [`Reply::Log`].
    Computing(Reading),
    /// What is known of this cell's past, and has the node gone back in time? It is answered with [`Reply::Log`].
    Past(CellName),
    /// A question for the schema of `main`, from the first node of another cell. It is answered with [`Reply::Log`].
    Schema(Vec<u8>),
    /// What an operator asks of this node through another. It is answered with [`Reply::Log`].
    Api(Vec<u8>),
    /// Which OIDs do the node's types have, unless their digest is this one? It is answered with [`Reply::Log`].
    TypeOids(Option<[u8; 32]>),
    /// A question about the change feeds, from a member of any cell. It is answered with [`Reply::Log`].
    Feed(Vec<u8>),
}

/// Whether the server is asked for an answer.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Reading {
    /// The last reading will do. It is a few seconds old at most.
    Last,
    /// An operator may have just changed something.
    Fresh,
}

/// The answer to a question.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    /// The answer of the metadata log, or of another part of the daemon.
    Log(Vec<u8>),
    /// Its place in the cluster.
    Standing(Standing),
    /// It was agreed that the node is a member.
    Entered,
    /// It cannot be done now, and why.
    NotNow(String),
    /// The question is of a later version.
    Unknown,
}

/// A node that wants to be a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entrant {
    /// Where its peers reach it, if its configuration says so.
    pub(crate) address: Option<String>,
    /// The version of the commands that it knows.
    pub(crate) commands: u16,
    /// Where its machine is. Version 0.2.0 neither sends nor reads this last field.
    #[serde(deserialize_with = "if_sent")]
    pub(crate) region: Option<Region>,
}

#[expect(clippy::unnecessary_wraps, reason = "serde asks for this signature")]
fn if_sent<'de, D: Deserializer<'de>>(rest: D) -> Result<Option<Region>, D::Error> {
    Ok(Option::deserialize(rest).unwrap_or_default())
}

/// A node's place in the cluster, as the node itself knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Standing {
    pub(crate) origin: Origin,
    /// Whether it knows a metadata log with members.
    pub(crate) founded: bool,
    /// Whether it has entries of a metadata log. The members may not be agreed yet.
    pub(crate) begun: bool,
    /// Whether it has all rows, and is not being filled.
    pub(crate) joined: bool,
    /// Its place among the nodes, and how many places there are.
    pub(crate) place: (u16, u16),
    /// The address that its configuration names for its peers.
    pub(crate) address: Option<String>,
    /// The nodes that it knows, and where it reaches them.
    pub(crate) peers: Vec<(Origin, Option<String>)>,
    /// The version of the commands that it knows.
    pub(crate) commands: u16,
    /// How the node that asks was removed from the cluster, if it was.
    pub(crate) removed: Option<Removal>,
}

/// How a node was removed from the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    /// Whether the others gave it up because it was away for too long. Then it may come back by itself.
    pub given_up: bool,
    /// Its last transaction that any of the others has. `None` as long as they find that out.
    pub cut: Option<Lsn>,
    /// The node that says so.
    pub by: NodeId,
}

pub(crate) fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    postcard::to_vec(message).expect("names and numbers always encode")
}

pub(crate) fn decode<T: DeserializeOwned>(message: &[u8]) -> Option<T> {
    postcard::from_bytes(message).ok()
}
