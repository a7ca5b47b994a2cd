//! Keeps the law **nothing acknowledged is missing** while the members change.
//!
//! A quorum of the old members need not meet a majority of the new ones. So a change has two steps:
//!
//! 1. Until every member has confirmed it, a successor seals a majority of the old members too ([`meets_old_quorums`]).
//! 2. A member confirms it only when half of the new members have its earlier transactions ([`Carryover`]).

use synapse_engine_identity::{NodeId, Origin};
use synapse_engine_replication::Members;
use synapse_wal_types::Lsn;

use crate::succession::{half, majority};

/// The members but for those that join, and that not all have counted yet.
fn counted(members: &Members) -> usize {
    let uncounted = members.iter().filter(|(node, _)| !members.is_counted(*node));
    members.count() - uncounted.count()
}

/// Whether these sealed members meet every quorum from before the changes that are under way. If an operator has removed
/// too many for that, all that remain will do.
#[must_use]
pub fn meets_old_quorums(members: &Members, sealed: &[NodeId]) -> bool {
    let removed = members.removed().count();
    let is_enough = |sealed: usize, of: usize| sealed >= majority(of + removed).min(of);
    let old = sealed.iter().filter(|node| members.is_counted(**node));
    is_enough(sealed.len(), members.count()) && is_enough(old.count(), counted(members))
}

/// Whether the members that answer may give up one that does not. A majority of the metadata log is not enough: its voters
/// may be of other cells, and have none of this cell's commits.
#[must_use]
pub fn may_give_up(members: &Members, answers: impl Fn(NodeId) -> bool) -> bool {
    members.iter().filter(|(node, _)| answers(*node)).count() >= majority(members.count())
}

/// The transactions of this node from before the last change of the members.
#[derive(Clone, Copy, Debug, Default)]
pub struct Carryover {
    /// The epoch of the members, and this node's last transaction then.
    since: Option<(u64, Lsn)>,
}

impl Carryover {
    /// Whether this node may confirm a join or a removal. `last` is its last transaction, and `stored` says how far a peer
    /// has its transactions on disk.
    pub fn is_done(&mut self, members: &Members, me: Origin, last: Lsn, stored: impl Fn(Origin) -> Lsn) -> bool {
        let since = self.since.filter(|(epoch, _)| *epoch == members.epoch());
        let (_, until) = *self.since.insert(since.unwrap_or((members.epoch(), last)));
        let holders = members.origins().filter(|it| *it == me || stored(*it) >= until);
        // A node that joins stores nothing before it is counted.
        holders.count() >= half(members.count()).min(counted(members))
    }
}

#[cfg(test)]
mod tests {
    use synapse_engine_identity::Incarnation;
    use synapse_engine_replication::MemberChange;

    use super::*;

    fn n(number: u8) -> Origin {
        Origin {
            node: format!("n{number}").parse().unwrap(),
            incarnation: Incarnation(1),
        }
    }

    fn members(count: u8, changes: &[MemberChange]) -> Members {
        let mut members: Members = (1..=count).map(n).collect();
        assert!(changes.iter().all(|change| members.apply(change)));
        members
    }

    fn meets(members: &Members, sealed: &[u8]) -> bool {
        meets_old_quorums(members, &sealed.iter().map(|it| n(*it).node).collect::<Vec<_>>())
    }

    #[test]
    fn a_removed_node_counts_among_those_of_which_a_majority_is_sealed() {
        let three = members(4, &[MemberChange::Remove(n(4))]);
        assert!(!meets(&three, &[2, 3]) && meets(&three, &[1, 2, 3]));
        let one = members(3, &[MemberChange::Remove(n(2)), MemberChange::Remove(n(3))]);
        assert!(meets(&one, &[1]));
    }

    #[test]
    fn nodes_that_join_make_no_majority_with_a_minority() {
        let five = members(3, &[MemberChange::Join(n(4)), MemberChange::Join(n(5))]);
        assert!(!meets(&five, &[3, 4, 5]) && meets(&five, &[2, 3, 5]));
    }

    #[test]
    fn a_change_waits_for_what_was_written_before_it_and_no_more() {
        let (three, mut carryover) = (members(4, &[MemberChange::Remove(n(4))]), Carryover::default());
        let only = |holder: u8| move |peer| Lsn(if peer == n(holder) { 10 } else { 9 });
        assert!(!carryover.is_done(&three, n(1), Lsn(10), only(4)));
        assert!(carryover.is_done(&three, n(1), Lsn(20), only(2)));
        let joined = members(1, &[MemberChange::Join(n(2)), MemberChange::Join(n(3))]);
        assert!(carryover.is_done(&joined, n(1), Lsn(20), |_| Lsn::ZERO));
    }
}
