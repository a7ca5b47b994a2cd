//! Chooses the row that a conflict policy would keep: a pure function of when and by which node each was written.

use std::cmp::Reverse;

use synapse_engine_context::messages::WrittenAt;
use synapse_engine_identity::NodeId;
use synapse_engine_replication::{Order, Policy};

/// A row as one node has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) node: NodeId,
    pub(super) written: WrittenAt,
}

/// The node whose row wins. There is none if no node has the row, or if the policy leaves the choice to an operator or
/// a function. A node without the row is no candidate, because nothing records when the row was deleted there: an
/// existing row always wins over a missing one.
///
/// A write whose commit time the server no longer knows counts as older than all that have one. If several nodes hold
/// copies of the same write, the copy on the node that wrote it is preferred. If that node is no candidate, the tie is
/// broken by node, so that every node that decides chooses the same copy.
pub(super) fn winner(policy: &Policy, candidates: &[Candidate]) -> Option<NodeId> {
    let order = match policy {
        Policy::Error | Policy::Custom { .. } => return None,
        Policy::Order { order, .. } => order,
    };
    let copy = |c: &Candidate| (c.node == c.written.by, c.node);
    let candidates = candidates.iter();
    let winner = match order {
        Order::LastWriteWins => candidates.max_by_key(|c| (c.written.micros, c.written.by, copy(c))),
        Order::FirstWriteWins => candidates.max_by_key(|c| (Reverse(c.written.micros), Reverse(c.written.by), copy(c))),
        Order::Priority(nodes) => {
            let rank = |by: NodeId| nodes.iter().position(|node| *node == by).unwrap_or(nodes.len());
            candidates.max_by_key(|c| (Reverse(rank(c.written.by)), c.written.micros, c.written.by, copy(c)))
        }
    };
    winner.map(|candidate| candidate.node)
}

#[cfg(test)]
mod tests;
