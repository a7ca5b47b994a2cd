//! How the writer lease passes from one node to the next.
//!
//! The metadata log gives each writer an epoch. Renewals and acknowledgements go from node to node, and each answer names the
//! latest epoch that its sender knows. Two laws follow:
//!
//! - **Nothing acknowledged is missing.** A successor *seals* a majority: each learns the new epoch, and then says what it holds.
//!   A quorum meets that majority in one node. That node has either held the commit before its seal, or tells the old writer the
//!   new epoch with its acknowledgement. The old writer then shuts its gate first. No clock is needed.
//! - **One writer at a time.** A writer sends nothing to its server two thirds after it has asked for its last renewal. A successor
//!   waits until each renewal that a sealed node has granted is over, or its holder is sealed too.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use synapse_engine_identity::{NodeId, VersionVector};
use synapse_engine_replication::Monotonic;

/// More than half of the members.
#[must_use]
pub const fn majority(members: usize) -> usize {
    members / 2 + 1
}

/// The fewest members that meet every majority. So many renew a lease.
#[must_use]
pub const fn half(members: usize) -> usize {
    members.div_ceil(2)
}

/// How many members must hold a commit. Drained ones may be stopped, so they lower it as far as the first law allows.
#[must_use]
pub fn quorum(members: usize, drained: usize, wanted: usize) -> usize {
    wanted
        .max(majority(members))
        .min(members.saturating_sub(drained))
        .max(half(members))
}

/// The greatest position that `count` of these have reached.
pub fn reached_by<T: Ord>(positions: impl IntoIterator<Item = T>, count: usize) -> Option<T> {
    let mut positions: Vec<T> = positions.into_iter().collect();
    positions.sort();
    positions.into_iter().nth_back(count.checked_sub(1)?)
}

/// What one node has promised to writers.
#[derive(Clone, Debug)]
pub struct Witness {
    epoch: u64,
    /// Until when each node may rely on this one. `None` stands for what was granted before this node started.
    grants: BTreeMap<Option<NodeId>, Monotonic>,
}

impl Witness {
    /// A node that starts. Earlier grants end by `forgotten_until`.
    #[must_use]
    pub fn new(epoch: u64, forgotten_until: Monotonic) -> Self {
        Witness {
            epoch,
            grants: [(None, forgotten_until)].into(),
        }
    }

    /// The latest epoch that it knows.
    #[must_use]
    pub const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns whether the epoch is new. If so, this node's own gate has to be shut before anything else happens.
    pub fn learn(&mut self, epoch: u64) -> bool {
        let is_new = epoch > self.epoch;
        self.epoch = self.epoch.max(epoch);
        is_new
    }

    /// Grants a renewal, unless the epoch is over.
    pub fn renew(&mut self, holder: NodeId, epoch: u64, until: Monotonic) {
        if epoch == self.epoch {
            self.grants.insert(Some(holder), until);
        }
    }

    /// The holder has shut its gate.
    pub fn resign(&mut self, holder: NodeId) {
        self.grants.remove(&Some(holder));
    }

    /// Whether this holder has no renewal left.
    #[must_use]
    pub fn misses(&self, holder: NodeId, now: Monotonic) -> bool {
        self.grants.get(&Some(holder)).is_none_or(|until| *until <= now)
    }

    /// The answer to a successor. `holds` is read after the epoch was learnt.
    #[must_use]
    pub fn seal(&self, holds: VersionVector, now: Monotonic) -> Promise {
        Promise {
            holds,
            grants: self
                .grants
                .iter()
                .map(|(to, until)| (*to, until.0.saturating_sub(now.0)))
                .collect(),
        }
    }
}

/// What a node tells a successor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// The transactions in its journal.
    pub holds: VersionVector,
    /// For how many microseconds each of its grants still runs.
    grants: Vec<(Option<NodeId>, u64)>,
}

/// What a successor has to apply before it writes. `None` if these seals do not allow it to write yet.
#[must_use]
pub fn inheritance(seals: &BTreeMap<NodeId, Promise>, members: usize) -> Option<VersionVector> {
    let is_sealed = |to: &Option<NodeId>| to.map_or(seals.len() == members, |to| seals.contains_key(&to));
    let are_over = seals
        .values()
        .flat_map(|seal| &seal.grants)
        .all(|(to, left)| *left == 0 || is_sealed(to));
    let mut all = VersionVector::new();
    seals.values().for_each(|seal| all.join(&seal.holds));
    (seals.len() >= majority(members) && are_over).then_some(all)
}
