//! Stability: what every member has applied according to its own stream.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use synapse_engine_identity::{Hlc, Incarnation, NodeId, Origin, VersionVector};
use synapse_wal_types::Lsn;

use crate::members::Members;

/// What a node's stamper reports about itself from time to time. It never contains the applier's frontier, which may be
/// ahead of a local transaction that capture has not read yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The node that sends it.
    pub origin: Origin,
    /// How far its capture has read.
    pub captured: Lsn,
    /// Its last transaction up to there.
    pub last_txn: Lsn,
    /// What it had applied of other origins at that position.
    pub applied: VersionVector,
    /// The part of `applied` that none of its re-checks may still change. Until then the node may give other values of
    /// a row than the row will have.
    pub settled: VersionVector,
    /// What its journal holds durably. It may have applied more: what its journal loses in a crash, it gets back from
    /// others.
    pub durable: VersionVector,
    /// Its hybrid time at that position.
    pub hlc: Hlc,
    /// Its server's clock when it sent this.
    pub clock: Hlc,
}

/// How far each member's stream has been followed, and what it had applied there.
#[derive(Debug)]
pub struct Stability {
    members: Arc<Members>,
    /// Removed members that no longer count, because all that can still come from them is applied here.
    arrived: BTreeSet<Origin>,
    heard: BTreeMap<NodeId, Heard>,
    /// The latest known incarnation of each node, even if the node has not been heard from in it.
    lives: BTreeMap<NodeId, Incarnation>,
}

#[derive(Debug, Default)]
struct Heard {
    seen: VersionVector,
    settled: VersionVector,
    durable: VersionVector,
    waiting: Option<Heartbeat>,
}

impl Stability {
    /// A cluster of these members, of which nothing has been heard.
    #[must_use]
    pub const fn new(members: Arc<Members>) -> Self {
        Stability {
            members,
            arrived: BTreeSet::new(),
            heard: BTreeMap::new(),
            lives: BTreeMap::new(),
        }
    }

    /// The members that are waited for.
    #[must_use]
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// Members have joined or left.
    pub fn follow(&mut self, members: Arc<Members>, frontier: &VersionVector) {
        for origin in members.origins() {
            self.observe_incarnation(origin);
        }
        self.members = members;
        self.arrived.retain(|origin| !self.members.is_past(*origin));
        self.arrive(frontier);
    }

    /// A removed member is not waited for once its last transaction is committed here.
    fn arrive(&mut self, frontier: &VersionVector) {
        let arrived = |origin: &Origin| {
            self.members
                .cut(*origin)
                .is_some_and(|cut| frontier.get(*origin) >= cut)
        };
        let arrived: Vec<Origin> = self.members.removed().filter(arrived).collect();
        self.arrived.extend(arrived);
    }

    /// Whether nothing more of this removed member will be applied here.
    #[must_use]
    pub fn has_arrived(&self, removed: Origin) -> bool {
        self.arrived.contains(&removed) || self.members.is_past(removed)
    }

    /// Whether all that can still come from removed members is applied here.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.members.removed().all(|removed| self.arrived.contains(&removed))
    }

    /// The remaining transactions of a removed member depend on one that nobody holds, so the member is no longer
    /// waited for. Returns whether that was new.
    pub fn lost(&mut self, removed: Origin) -> bool {
        self.arrived.insert(removed)
    }

    /// What was heard from each node that counts: the members, removed members whose transactions are still to come, and
    /// nodes that write although the list of members lacks them. `None` stands for a node that has not been heard from,
    /// or whose name is not known.
    fn counted(&self) -> impl Iterator<Item = Option<(Origin, &Heard)>> {
        let arrived = |origin: &Origin| self.arrived.contains(origin) || mutant!(RemovedForgotten);
        let counts = |origin: &Origin| self.heard.contains_key(&origin.node) || !mutant!(JoinerUncounted);
        let removed = self.members.removed().filter(move |origin| !arrived(origin));
        let origins = self.members.origins().filter(counts).chain(removed);
        let unnamed = (0..self.members.unnamed()).map(|_| None);
        let listed = |origin: &Origin| self.members.get(origin.node).is_some() || self.members.was_removed(*origin);
        let heard = self.heard.keys().map(|node| Origin {
            node: *node,
            incarnation: self.lives.get(node).copied().unwrap_or_default(),
        });
        let origins = origins.chain(heard.filter(move |origin| !listed(origin)));
        origins.map(|origin| Some((origin, self.of(origin)?))).chain(unnamed)
    }

    fn of(&self, origin: Origin) -> Option<&Heard> {
        let lives = self.lives.get(&origin.node) == Some(&origin.incarnation);
        self.heard.get(&origin.node).filter(|_| lives)
    }

    /// Notes the incarnation of a member. What an earlier incarnation had applied is forgotten, because a new one does
    /// not hold it. Returns whether `origin` is the latest known incarnation of its node.
    pub fn observe_incarnation(&mut self, origin: Origin) -> bool {
        let latest = self.lives.entry(origin.node).or_insert(origin.incarnation);
        if *latest < origin.incarnation {
            *latest = origin.incarnation;
            self.heard.remove(&origin.node);
        }
        *latest == origin.incarnation
    }

    /// A heartbeat came from a member. It counts once its last transaction is committed here.
    pub fn heard(&mut self, heartbeat: &Heartbeat, frontier: &VersionVector) {
        if !self.observe_incarnation(heartbeat.origin) {
            return;
        }
        let member = self.heard.entry(heartbeat.origin.node).or_default();
        member.durable.join(&heartbeat.durable);
        // The oldest waiting heartbeat is kept, else a busy link would put off stability for ever.
        let counts = |heartbeat: &Heartbeat| heartbeat.last_txn <= frontier.get(heartbeat.origin);
        if !member.waiting.as_ref().is_none_or(counts) {
            return;
        }
        if counts(heartbeat) {
            member.waiting = None;
            member.take(heartbeat);
        } else {
            member.waiting = Some(heartbeat.clone());
        }
    }

    /// A transaction of `origin` with this context was committed here.
    pub fn applied(&mut self, origin: Origin, lsn: Lsn, context: &VersionVector, frontier: &VersionVector) {
        if self.members.cut(origin).is_some() {
            self.arrive(frontier);
        }
        if !self.observe_incarnation(origin) {
            return;
        }
        let member = self.heard.entry(origin.node).or_default();
        member.count(origin, lsn, context);
        member.settle(frontier);
    }

    /// Notes the state of this node's own stamper, which counts at once.
    pub fn own(&mut self, me: Origin, captured: Lsn, applied: &VersionVector) {
        self.observe_incarnation(me);
        let member = self.heard.entry(me.node).or_default();
        member.count(me, captured, applied);
        member.settled.join(applied);
    }

    /// The position up to which every member has applied `origin` and will not change the result any more. Each member
    /// has said so in the part of its stream that this node has followed.
    #[must_use]
    pub fn stable(&self, origin: Origin) -> Lsn {
        if mutant!(StableTooEarly) {
            let seen = self.heard.values().map(|heard| heard.seen.get(origin));
            return seen.max().unwrap_or(Lsn::ZERO);
        }
        let applied = |heard: Option<(Origin, &Heard)>| match heard {
            Some((member, _)) if member == origin => Lsn::MAX,
            Some((_, heard)) => heard.settled.get(origin),
            None => Lsn::ZERO,
        };
        self.counted().map(applied).min().unwrap_or(Lsn::ZERO)
    }

    /// The position up to which every member but `me` holds the transactions of `origin` durably. The node that made
    /// them is left out, because it needs no journal of its own transactions. A member that has not been heard from
    /// since the start may hold nothing: its journal may lack what it has applied.
    #[must_use]
    pub fn durable_elsewhere(&self, me: NodeId, origin: Origin) -> Lsn {
        let held = |heard: Option<(Origin, &Heard)>| match heard {
            Some((member, _)) if member.node == me || member.node == origin.node => Lsn::MAX,
            Some(_) if mutant!(PrunedBeforeDurable) => Lsn::MAX,
            Some((_, heard)) => heard.durable.get(origin),
            None => Lsn::ZERO,
        };
        self.counted().map(held).min().unwrap_or(Lsn::MAX)
    }

    /// The position up to which all members but `me` and those of `except` have applied the transactions of `origin`, as far
    /// as they have said so.
    #[must_use]
    pub fn applied_elsewhere(&self, me: NodeId, origin: Origin, except: &BTreeSet<NodeId>) -> Lsn {
        let applied = |heard: Option<(Origin, &Heard)>| match heard {
            Some((member, _)) if member.node == me || except.contains(&member.node) => Lsn::MAX,
            Some((_, heard)) => heard.seen.get(origin),
            None => Lsn::ZERO,
        };
        self.counted().map(applied).min().unwrap_or(Lsn::MAX)
    }

    /// What `node` has applied of `origin`, as far as this node has followed its stream.
    #[must_use]
    pub fn applied_by(&self, node: NodeId, origin: Origin) -> Lsn {
        self.heard.get(&node).map_or(Lsn::ZERO, |heard| heard.seen.get(origin))
    }
}

impl Heard {
    fn count(&mut self, origin: Origin, lsn: Lsn, context: &VersionVector) {
        self.seen.join(context);
        self.seen.advance(origin, lsn);
    }

    fn settle(&mut self, frontier: &VersionVector) {
        if let Some(heartbeat) = self.waiting.take_if(|w| w.last_txn <= frontier.get(w.origin)) {
            self.take(&heartbeat);
        }
    }

    fn take(&mut self, heartbeat: &Heartbeat) {
        self.count(heartbeat.origin, heartbeat.last_txn, &heartbeat.applied);
        self.settled.join(&heartbeat.settled);
    }
}
