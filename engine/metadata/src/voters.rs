//! Who votes. The leader makes the Raft group follow the members of the cluster.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use openraft::{ChangeMembers, EmptyNode, RaftMetrics};
use synapse_engine_cluster::State;
use synapse_engine_identity::CellName;

use crate::types::Voter;

/// More voters make the log slower, and not safer.
const VOTERS_MAX: usize = 7;
/// A node may vote once it lacks no more entries than this.
const BEHIND_MAX: u64 = 100;

/// The next change that makes the group consist of the cluster's members. `None` if it does.
pub(crate) fn next_change(
    state: &State,
    metrics: &RaftMetrics<Voter, EmptyNode>,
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
    spread(voters, near, metrics.id, cell_of)
}

/// The next step towards as many voters as there may be, and as few in one cell as can be. So the loss of a cell takes few
/// votes. A new voter comes before an old one goes, and the leader stays.
fn spread(
    mut voters: BTreeSet<Voter>,
    mut near: BTreeSet<Voter>,
    leader: Voter,
    cell_of: impl Fn(Voter) -> CellName,
) -> Option<ChangeMembers<Voter, EmptyNode>> {
    let in_cell = |voters: &BTreeSet<Voter>, of: Voter| voters.iter().filter(|it| cell_of(**it) == cell_of(of)).count();
    let others = voters.iter().copied().filter(|voter| *voter != leader);
    let crowded = others.min_by_key(|voter| Reverse(in_cell(&voters, *voter)));
    // A majority of eight leaves one of seven. A cluster that was founded with more keeps them: some may be down.
    if voters.len() == VOTERS_MAX + 1 {
        return crowded.map(|voter| ChangeMembers::RemoveVoters([voter].into()));
    }
    let most = crowded.map_or(0, |voter| in_cell(&voters, voter));
    let mut promoted = BTreeSet::new();
    while let Some(next) = near.iter().copied().min_by_key(|voter| in_cell(&voters, *voter)) {
        let replaces = promoted.is_empty() && voters.len() == VOTERS_MAX && in_cell(&voters, next) + 1 < most;
        if voters.len() >= VOTERS_MAX && !replaces {
            break;
        }
        near.remove(&next);
        voters.insert(next);
        promoted.insert(next);
    }
    (!promoted.is_empty()).then_some(ChangeMembers::AddVoterIds(promoted))
}

#[cfg(test)]
mod tests {
    use synapse_engine_identity::{Incarnation, Origin};

    use super::*;

    /// A node's cell is the first letter of its name.
    fn voters_after_joins(nodes: &str) -> String {
        let cell_of = |voter: Voter| voter.0.node.as_str()[..1].parse::<CellName>().unwrap();
        let mut nodes = nodes.split(' ').map(|name| {
            let (node, incarnation) = (name.parse().unwrap(), Incarnation(1));
            Voter(Origin { node, incarnation })
        });
        let leader = nodes.next().unwrap();
        let (mut all, mut voters) = (BTreeSet::from([leader]), BTreeSet::from([leader]));
        for node in nodes {
            all.insert(node);
            let mut steps = 0;
            while let Some(change) = spread(voters.clone(), &all - &voters, leader, cell_of) {
                if let ChangeMembers::AddVoterIds(new) = &change {
                    voters = &voters | new;
                } else if let ChangeMembers::RemoveVoters(old) = &change {
                    voters = &voters - old;
                }
                steps += 1;
                assert!(steps <= 2 && voters.contains(&leader), "{change:?}");
            }
        }
        Vec::from_iter(voters.iter().map(|voter| voter.0.node.as_str())).join(" ")
    }

    #[test]
    fn seven_voters_are_spread_over_the_cells() {
        for (nodes, voters) in [
            ("a1 a2 a3 a4 a5 a6 a7 a8 a9", "a1 a2 a3 a4 a5 a6 a7"),
            ("a1 a2 a3 b1 b2 b3", "a1 a2 a3 b1 b2 b3"),
            ("a1 a2 a3 b1 b2 b3 c1 c2 c3", "a1 a3 b1 b2 b3 c1 c2"),
            ("a1 a2 a3 a4 a5 a6 a7 b1 b2 b3 b4", "a1 a5 a6 a7 b1 b2 b3"),
            ("a1 b1 c1 d1 e1 f1 g1 h1 a2", "a1 b1 c1 d1 e1 f1 g1"),
        ] {
            assert_eq!(voters_after_joins(nodes), voters, "{nodes}");
        }
    }
}
