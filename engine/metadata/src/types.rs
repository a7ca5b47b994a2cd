//! What openraft is used with.

use openraft::type_config::alias;
use serde::{Deserialize, Serialize};
use synapse_engine_cluster::{Command, Reply};
use synapse_engine_identity::{Origin, ParseOriginError};

use crate::machine::Machine;

openraft::declare_raft_types!(
    /// The types of the metadata log. The replies are in the order of the entry's commands.
    pub(crate) Types:
        D = Commands,
        R = Vec<Reply>,
        NodeId = Voter,
        Node = openraft::EmptyNode,
);

pub(crate) type Raft = openraft::Raft<Types, Machine>;
pub(crate) type Entry = alias::EntryOf<Types>;
pub(crate) type LogId = alias::LogIdOf<Types>;
pub(crate) type Vote = alias::VoteOf<Types>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<Types>;
pub(crate) type Snapshot = alias::SnapshotOf<Types, Vec<u8>>;

/// What an entry holds. Proposals that come at the same time share one, and so one wait for the disks.
#[derive(Clone, Debug, Serialize, Deserialize, derive_more::Display)]
#[display("{} commands", _0.len())]
#[serde(transparent)]
pub(crate) struct Commands(pub(crate) Vec<Command>);

/// A member of the Raft group: a node in one incarnation. A node that has lost its disk takes a new incarnation, so it
/// never votes twice in a term under the same name.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, derive_more::Debug, derive_more::Display,
)]
#[debug("{self}")]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Voter(pub(crate) Origin);

impl TryFrom<String> for Voter {
    type Error = ParseOriginError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse().map(Voter)
    }
}

impl From<Voter> for String {
    fn from(voter: Voter) -> Self {
        voter.0.to_string()
    }
}
