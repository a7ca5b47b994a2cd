//! Who votes. The leader makes the Raft group follow the members of the cluster.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use openraft::{ChangeMembers, EmptyNode, RaftMetrics};
use synapse_engine_cluster::State;
use synapse_engine_identity::{CellName, NodeId};

use crate::types::Voter;

/// So many members vote, unless there are many cells. More make the log slower, and not safer.
const VOTERS: usize = 7;
/// A node may vote once it lacks no more entries than this.
const BEHIND_MAX: u64 = 100;

/// The next change that makes the group consist of the cluster's members. `None` if it does.
pub(crate) fn next_change(
    state: &State,
    metrics: &RaftMetrics<Voter, EmptyNode>,
    away: &BTreeSet<NodeId>,
) -> Option<ChangeMembers<Voter, EmptyNode>> {
    if !state.is_founded() {
        return None;
    }
    let group = metrics.membership_config.membership();
    let members: BTreeSet<Voter> = state.origins().map(Voter).collect();
    let voters: BTreeSet<Voter> = group.voter_ids().collect();
    let nodes: BTreeSet<Voter> = group.nodes().map(|(voter, _)| *voter).collect();
    let removed: BTreeSet<Voter> = voters.difference(&members).copied().collect();
    if !removed.is_empty() {
        return Some(ChangeMembers::RemoveVoters(removed));
    }
    let gone: BTreeSet<Voter> = nodes.difference(&members).copied().collect();
    if !gone.is_empty() {
        return Some(ChangeMembers::RemoveNodes(gone));
    }
    let new: Vec<Voter> = members.difference(&nodes).copied().collect();
    if !new.is_empty() {
        let nodes = new.into_iter().map(|voter| (voter, EmptyNode::new()));
        return Some(ChangeMembers::AddNodes(nodes.collect()));
    }
    let last = metrics.last_log_index.unwrap_or(0);
    let is_near = |voter: &&Voter| {
        let matched = metrics.replication.as_ref().and_then(|matched| *matched.get(voter)?);
        matched.is_some_and(|matched| matched.index + BEHIND_MAX >= last)
    };
    let near = nodes.difference(&voters).filter(is_near).copied().collect();
    let cell_of = |voter: Voter| state.cell_of(voter.0.node).unwrap_or_default();
    let seats = seats(members.iter().copied().map(cell_of));
    spread(voters, near, (metrics.id, seats), cell_of, |it| {
        away.contains(&it.0.node)
    })
}

/// How many members should vote. Their sites are unknown, but a cell has its nodes in different ones. So a site has at most
/// one vote for each cell, and that must be less than half.
fn seats(cells: impl Iterator<Item = CellName>) -> usize {
    VOTERS.max(2 * BTreeSet::from_iter(cells).len() + 1)
}

/// The next step towards so many voters, all of whom answer, and as few in one cell as can be. So the loss of a cell takes few
/// votes. A new voter comes before an old one goes, and the leader stays.
fn spread(
    mut voters: BTreeSet<Voter>,
    mut near: BTreeSet<Voter>,
    (leader, seats): (Voter, usize),
    cell_of: impl Fn(Voter) -> CellName,
    is_away: impl Fn(Voter) -> bool,
) -> Option<ChangeMembers<Voter, EmptyNode>> {
    let in_cell = |voters: &BTreeSet<Voter>, of: Voter| voters.iter().filter(|it| cell_of(**it) == cell_of(of)).count();
    let others = voters.iter().copied().filter(|voter| *voter != leader);
    let first_to_go = others.min_by_key(|voter| Reverse((is_away(*voter), in_cell(&voters, *voter))));
    // A majority of eight leaves one of seven. A cluster that has had more keeps them: some may be down.
    if voters.len() == seats + 1 {
        return first_to_go.map(|voter| ChangeMembers::RemoveVoters([voter].into()));
    }
    let most = first_to_go.map_or(0, |voter| in_cell(&voters, voter));
    let mut promoted = BTreeSet::new();
    near.retain(|voter| !is_away(*voter));
    while let Some(next) = near.iter().copied().min_by_key(|voter| in_cell(&voters, *voter)) {
        let is_better = first_to_go.is_some_and(&is_away) || in_cell(&voters, next) + 1 < most;
        let replaces = promoted.is_empty() && voters.len() == seats && is_better;
        if voters.len() >= seats && !replaces {
            break;
        }
        near.remove(&next);
        voters.insert(next);
        promoted.insert(next);
    }
    (!promoted.is_empty()).then_some(ChangeMembers::AddVoterIds(promoted))
}

#[cfg(test)]
mod tests;
