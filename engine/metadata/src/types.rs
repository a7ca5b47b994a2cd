//! What openraft is used with.

use std::io::Cursor;

use serde::{Deserialize, Serialize};
use synapse_engine_cluster::{Command, Reply};
use synapse_engine_identity::{Incarnation, Origin, ParseOriginError};

openraft::declare_raft_types!(
    /// The types of the metadata log. Proposals that come at the same time share an entry, because openraft waits for the
    /// disk once for each. The replies are in the order of the entry's commands.
    pub(crate) Types:
        D = Vec<Command>,
        R = Vec<Reply>,
        NodeId = Voter,
        Node = openraft::EmptyNode,
);

/// A member of the Raft group: a node in one incarnation. A node that has lost its disk takes a new incarnation, so it
/// never votes twice in a term under the same name.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, derive_more::Debug, derive_more::Display,
)]
#[debug("{self}")]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Voter(pub(crate) Origin);

/// openraft asks for a default, and compares votes with it before the first election.
impl Default for Voter {
    fn default() -> Self {
        Voter(Origin {
            node: "a".parse().expect("a letter is a name"),
            incarnation: Incarnation(0),
        })
    }
}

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
