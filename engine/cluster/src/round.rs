//! A round of questions before a schema change goes on (decision 21).
//!
//! First some nodes stop something, and name their last transaction. Then all nodes apply these transactions. After that
//! nothing of what was stopped is on its way. No clock takes part, so a lease that runs out does no harm.
//!
//! A majority can give the turn too. Each node notes whose claims it has been asked about, and two majorities share a node.

use std::collections::BTreeSet;

use synapse_engine_identity::{NodeId, TxnId, VersionVector};

use crate::succession::majority;

/// What nodes are asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// To confirm that no other transaction of theirs has claimed the turn. The asker has claimed it before, so of two
    /// askers at least one sees the other.
    Idle,
    /// To confirm that each turn of this absent node that they have noted is over, and to name its last transaction then.
    Vouch(NodeId),
    /// To fence tables.
    Fence,
    /// To apply [`Round::positions`].
    CatchUp,
}

/// A round, as the asking node sees it.
#[derive(Clone, Debug)]
pub struct Round {
    nodes: BTreeSet<NodeId>,
    /// Those that are left out, and have not been vouched for yet.
    absent: BTreeSet<NodeId>,
    stage: Stage,
    awaited: BTreeSet<NodeId>,
    positions: VersionVector,
}

impl Round {
    /// Gives the turn: all nodes have all earlier schema changes then.
    #[must_use]
    pub fn opening(nodes: BTreeSet<NodeId>) -> Self {
        Round {
            awaited: nodes.clone(),
            nodes,
            absent: BTreeSet::new(),
            stage: Stage::Idle,
            positions: VersionVector::new(),
        }
    }

    /// The same for all nodes but these. `None` if the rest is no majority.
    #[must_use]
    pub fn opening_without(nodes: &BTreeSet<NodeId>, absent: &BTreeSet<NodeId>) -> Option<Self> {
        let round = Round {
            absent: nodes & absent,
            ..Round::opening(nodes - absent)
        };
        (round.nodes.len() >= majority(nodes.len())).then_some(round)
    }

    /// Fences tables on the peers of `me`: all nodes have all their rows then.
    #[must_use]
    pub fn fencing(me: NodeId, nodes: BTreeSet<NodeId>) -> Self {
        let mut round = Round {
            stage: Stage::Fence,
            ..Round::opening(nodes)
        };
        round.answered(me, Stage::Fence, None);
        round
    }

    /// What is asked now, and of whom. `None` when the round is complete.
    #[must_use]
    pub fn awaited(&self) -> Option<(Stage, Vec<NodeId>)> {
        (!self.awaited.is_empty()).then(|| (self.stage, self.awaited.iter().copied().collect()))
    }

    /// The transactions that nodes have named.
    #[must_use]
    pub const fn positions(&self) -> &VersionVector {
        &self.positions
    }

    /// A node has done what a stage asks. An answer to an earlier stage counts for nothing.
    pub fn answered(&mut self, node: NodeId, stage: Stage, last: Option<TxnId>) {
        if stage != self.stage || !self.awaited.remove(&node) {
            return;
        }
        if let Some(last) = last {
            self.positions.advance(last.origin, last.lsn);
        }
        if self.awaited.is_empty() && self.stage != Stage::CatchUp {
            let next = self.absent.pop_first().map_or(Stage::CatchUp, Stage::Vouch);
            (self.stage, self.awaited) = (next, self.nodes.clone());
        }
    }
}
