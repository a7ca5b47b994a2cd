use synapse_engine_identity::{Incarnation, NodeId};
use synapse_wal_types::SlotName;

use crate::Pattern;

/// What a node needs from its database.
#[derive(Debug, Clone)]
pub struct SetupOptions {
    /// The node's name.
    pub node: NodeId,
    /// The cluster's name.
    pub cluster: String,
    /// The node's incarnation.
    pub incarnation: Incarnation,
    /// The node's place among all nodes, which gives it its own part of every sequence.
    pub share: Share,
    /// The slot that capture reads from, whether it exists yet or not.
    pub slot: SlotName,
    /// How many replication origins are used at once: one for each peer.
    pub origins: u32,
    /// How many walsenders are used at once: capture, and whatever else the caller opens.
    pub wal_senders: u32,
    /// Tables that stay local.
    pub exclude: Vec<Pattern>,
}

/// One node's part of every sequence: its number, and how many parts there are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share {
    ordinal: u16,
    nodes: u16,
}

/// The number of nodes is zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid node ordinal {ordinal} of {nodes}: max-nodes must be at least 1")]
pub struct InvalidShare {
    /// What was given as the ordinal.
    pub ordinal: u16,
    /// What was given as the number of nodes.
    pub nodes: u16,
}

impl Share {
    /// Part `ordinal`, counted from 0, of `nodes`. A node beyond these has no part.
    ///
    /// # Errors
    /// When `nodes` is 0.
    pub const fn new(ordinal: u16, nodes: u16) -> std::result::Result<Self, InvalidShare> {
        if nodes > 0 {
            Ok(Share { ordinal, nodes })
        } else {
            Err(InvalidShare { ordinal, nodes })
        }
    }

    /// Which part, from 0.
    #[must_use]
    pub const fn ordinal(self) -> u16 {
        self.ordinal
    }

    /// Of how many; at least 1.
    #[must_use]
    pub const fn nodes(self) -> u16 {
        self.nodes
    }
}
