//! Begins the metadata log of a cluster whose members stand in configuration files.
//!
//! The node whose name sorts first does so once all nodes run a program that knows the log, and all of them name the same
//! members. Until then the cluster goes on with its configuration.

use std::collections::BTreeSet;

use synapse_engine_cluster::{Founding, Profile};
use synapse_engine_identity::{NodeId, Origin};

use crate::messages::{Removal, Standing};

/// Why the log cannot begin yet.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotFounded {
    #[error("{0} has a metadata log already")]
    HasLog(NodeId),
    #[error("{0} has not joined yet")]
    NotJoined(NodeId),
    #[error("{0} knows other members")]
    OtherMembers(NodeId),
    #[error("[replication] max-nodes of {0} is not that of {1}")]
    OtherMaxNodes(NodeId, NodeId),
    #[error("{0} has no place of its own among the nodes yet")]
    NoPlace(NodeId),
    #[error("no member has reached {0} yet")]
    NoAddress(NodeId),
}

/// The first members, from what each node has said.
pub(crate) fn founding(nodes: &[Standing]) -> Result<Founding, NotFounded> {
    let members: BTreeSet<Origin> = nodes.iter().map(|node| node.origin).collect();
    let mut places = BTreeSet::new();
    for node in nodes {
        let name = node.origin.node;
        let knows: BTreeSet<Origin> = node.peers.iter().map(|(peer, _)| *peer).chain([node.origin]).collect();
        if node.founded {
            return Err(NotFounded::HasLog(name));
        }
        if !node.joined {
            return Err(NotFounded::NotJoined(name));
        }
        if knows != members {
            return Err(NotFounded::OtherMembers(name));
        }
        if node.place.1 != nodes[0].place.1 {
            return Err(NotFounded::OtherMaxNodes(name, nodes[0].origin.node));
        }
        if !places.insert(node.place.0) || node.place.0 >= node.place.1 {
            return Err(NotFounded::NoPlace(name));
        }
    }
    let members = nodes.iter().map(|node| {
        let profile = Profile {
            address: address(node, nodes)?,
            commands: node.commands,
        };
        Ok((node.origin, node.place.0, profile))
    });
    Ok(Founding {
        members: members.collect::<Result<_, NotFounded>>()?,
        places: nodes[0].place.1,
    })
}

/// How this node was removed, if another one says so. One is enough: after the loss of a majority only the survivors know it,
/// and the others would go on as a second cluster.
pub(crate) fn removal(others: &[Standing]) -> Option<Removal> {
    let said = others.iter().filter_map(|other| other.removed);
    said.max_by_key(|removal| removal.cut)
}

/// Where a node is reached: at the address that it names itself, or where another one reaches it.
fn address(node: &Standing, nodes: &[Standing]) -> Result<String, NotFounded> {
    let reached = |(peer, address): &(Origin, Option<String>)| address.clone().filter(|_| *peer == node.origin);
    let mut seen = nodes.iter().flat_map(|other| &other.peers).filter_map(reached);
    let named = node.address.clone().or_else(|| seen.next());
    named.ok_or(NotFounded::NoAddress(node.origin.node))
}

#[cfg(test)]
mod tests;
