//! Who votes. The leader makes the Raft group follow the members of the cluster.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use openraft::{ChangeMembers, EmptyNode, RaftMetrics};
use synapse_engine_cluster::State;
use synapse_engine_identity::{CellName, NodeId, Region};

use crate::types::{Types, Voter};

/// So many members vote, unless there are many cells. More make the log slower, and not safer.
const VOTERS: usize = 7;
/// A node may vote once it lacks no more entries than this.
const BEHIND_MAX: u64 = 100;

/// The next change that makes the group consist of the cluster's members. `None` if it does.
pub(crate) fn next_change(
    state: &State,
    metrics: &RaftMetrics<Types>,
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
    let locations = state.locations();
    let place_of = |voter: Voter| (locations.get(&voter.0.node).map(|it| &it.region), cell_of(voter));
    spread(voters, near, (metrics.id, seats), place_of, |it| {
        away.contains(&it.0.node)
    })
}

/// How many members should vote. Their sites may be unknown, but a cell has its nodes in different ones. So a site has at most
/// one vote for each cell, and that must be less than half.
fn seats(cells: impl Iterator<Item = CellName>) -> usize {
    VOTERS.max(2 * BTreeSet::from_iter(cells).len() + 1)
}

/// How many others of these would be lost with a member: with its widest region, with its own, and with its cell.
fn crowd<'a>(
    voters: impl Iterator<Item = Voter>,
    of: Voter,
    place_of: impl Fn(Voter) -> (Option<&'a Region>, CellName),
) -> [usize; 3] {
    let (region, cell) = place_of(of);
    let others = voters.filter(|it| *it != of).map(&place_of);
    others.fold([0; 3], |[wide, own, of_cell], it| {
        let is_in_own = it.0 == region;
        [
            wide + usize::from(is_in_own || Region::nearness(it.0, region) > 0),
            own + usize::from(is_in_own),
            of_cell + usize::from(it.1 == cell),
        ]
    })
}

/// The next step towards so many voters, all of whom answer, and as few in one region and then in one cell as can be. So the loss
/// of either takes few votes. A new voter comes before an old one goes, and the leader stays.
fn spread<'a>(
    mut voters: BTreeSet<Voter>,
    mut near: BTreeSet<Voter>,
    (leader, seats): (Voter, usize),
    place_of: impl Fn(Voter) -> (Option<&'a Region>, CellName),
    is_away: impl Fn(Voter) -> bool,
) -> Option<ChangeMembers<Voter, EmptyNode>> {
    let among = |voters: &BTreeSet<Voter>, of: Voter| crowd(voters.iter().copied(), of, &place_of);
    let others = voters.iter().copied().filter(|voter| *voter != leader);
    let first_to_go = others.min_by_key(|voter| Reverse((is_away(*voter), among(&voters, *voter))));
    // A majority of eight leaves one of seven. A cluster that has had more keeps them: some may be down.
    if voters.len() == seats + 1 {
        return first_to_go.map(|voter| ChangeMembers::RemoveVoters([voter].into()));
    }
    let mut promoted = BTreeSet::new();
    near.retain(|voter| !is_away(*voter));
    while let Some(next) = near.iter().copied().min_by_key(|voter| among(&voters, *voter)) {
        let is_better = first_to_go.is_some_and(|old| {
            let others = voters.iter().copied().filter(|it| *it != old);
            is_away(old) || crowd(others, next, &place_of) < among(&voters, old)
        });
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
