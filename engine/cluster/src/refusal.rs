use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, NodeId, Origin};

use crate::LeaseName;

/// Why a command has no effect. All nodes arrive at the same refusal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Refusal {
    /// The cluster exists already, with other members.
    #[error("the cluster was founded before, with other members")]
    Founded,
    /// The founding list is not that of a cluster.
    #[error("a cluster cannot be founded with this list of members: {0}")]
    BadFounding(String),
    /// No node of this name is a member.
    #[error("{0} is not a member of the cluster; hint: `synapsectl status` lists the members")]
    NotMember(NodeId),
    /// The last member cannot be removed.
    #[error(
        "{0} is the last member of the cluster; hint: `synapsectl node detach` takes its database out of the cluster"
    )]
    LastMember(NodeId),
    /// A member has this name.
    #[error("a node {0} is a member already; hint: remove it first, or choose another name")]
    NameTaken(NodeId),
    /// The node was removed, and comes back with what it had then.
    #[error("{0} was removed from the cluster; hint: give it a new data directory, and let it join like a new node")]
    Removed(Origin),
    /// Sequences are divided among so many nodes.
    #[error(
        "all {0} places are taken; hint: places of removed nodes become free once the others have all that these wrote"
    )]
    NoPlace(u16),
    /// No such token.
    #[error("the token is not valid, or was withdrawn; hint: `synapsectl node add` makes a new one")]
    NoToken,
    /// The token has expired.
    #[error("the token has expired; hint: `synapsectl node add` makes a new one")]
    TokenExpired,
    /// Another node has used the token.
    #[error("{0} has used the token; hint: `synapsectl node add` makes one for each node")]
    TokenUsed(Origin),
    /// The token is for a node of another name.
    #[error("the token is for a node named {0}")]
    TokenFor(NodeId),
    /// Another authority was added first, or this one is retired.
    #[error(
        "the cluster's authorities have changed meanwhile; hint: look at `synapsectl cert list`, and repeat the command if it is still needed"
    )]
    AnotherAuthority,
    /// The member has not said yet which certificate it has.
    #[error("{0} has not told the others yet which certificate it has; hint: start it, or upgrade it")]
    NoCertificate(NodeId),
    /// Somebody else holds the lease, or took it first.
    #[error("{} holds the lease {lease}", holder.map_or("nobody".to_owned(), |holder| holder.to_string()))]
    LeaseHeld {
        /// The lease.
        lease: LeaseName,
        /// Its holder.
        holder: Option<Origin>,
    },
    /// The last member of the cell was removed, and its rows with it.
    #[error("the last node of cell {0} was removed, and no name is used twice; hint: choose another [node] cell")]
    CellEnded(CellName),
    /// A member would not understand the command.
    #[error("not all members know cells; hint: upgrade every node first")]
    CellsUnknown,
}
