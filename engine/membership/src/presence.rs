//! Which nodes are alive, by SWIM.
//!
//! Each node probes one other at a time. If there is no answer, it asks others to probe that node too, and then suspects
//! it. A node that hears that it is suspected says that it is alive. So a broken link between two nodes makes neither of
//! them a failed one.
//!
//! No IO and no clock: the caller brings messages and time.

use std::collections::{BTreeMap, BTreeSet};
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use foca::{Config, Foca, Identity, Notification, PeriodicParams, PostcardCodec, Runtime, State, Timer};
use rand::SeedableRng;
use rand::rngs::StdRng;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::{Incarnation, NodeId, Origin};

// A timer fires with the first tick after its time. So these three are a little less than whole ticks: 2, 1 and 15.
/// How often a node probes another one.
const PROBE: Duration = Duration::from_millis(90);
/// How long a direct answer may take, before others are asked to probe the node too.
const ANSWER: Duration = Duration::from_millis(40);
/// How long a node may be suspected, before it counts as failed.
const SUSPICION: Duration = Duration::from_millis(740);
/// A node that has sent something to this one within this time is alive, whatever others say.
const HEARD: Duration = Duration::from_millis(1_000);
/// How often failed nodes are asked whether they are back.
const RETURN: Duration = Duration::from_secs(1);
/// How often [`Presence::pass`] should be called.
pub const TICK: Duration = Duration::from_millis(50);
/// A node that was held up for longer than this has not waited for answers meanwhile: it could not have heard them.
const LATE: Duration = Duration::from_millis(100);

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// This node has never heard of it.
    Unknown,
    /// It answers, this node or others.
    Alive,
    /// It has not answered, and may still do so.
    Suspect,
    /// It does not answer anybody.
    Failed,
}

/// A node, as the others name it. A node that was taken for dead comes back under its next renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Name {
    node: NodeId,
    incarnation: Incarnation,
    renewal: u32,
}

impl Identity for Name {
    type Addr = NodeId;

    fn renew(&self) -> Option<Self> {
        Some(Name {
            renewal: self.renewal + 1,
            ..*self
        })
    }

    fn addr(&self) -> NodeId {
        self.node
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self > adversary
    }
}

/// What one node knows of the others.
pub struct Presence {
    foca: Foca<Name, PostcardCodec, StdRng, foca::NoCustomBroadcast>,
    orders: Orders,
    /// The time that this node has lived through, without the moments in which it was held up.
    lived: Duration,
    last: Duration,
    /// When each node last sent something to this one, in lived time.
    heard: BTreeMap<NodeId, Duration>,
    /// When this node last greeted each node that it did not know to be alive.
    greeted: BTreeMap<NodeId, Duration>,
}

/// What foca wants to be done.
#[derive(Debug, Default)]
struct Orders {
    now: Duration,
    sent: Vec<(NodeId, Vec<u8>)>,
    /// By their times, and then in the order in which they were set.
    timers: BTreeMap<(Duration, u64), Timer<Name>>,
    count: u64,
}

impl Runtime<Name> for Orders {
    fn notify(&mut self, _: Notification<'_, Name>) {}

    fn send_to(&mut self, to: Name, data: &[u8]) {
        self.sent.push((to.node, data.to_vec()));
    }

    fn submit_after(&mut self, event: Timer<Name>, after: Duration) {
        self.count += 1;
        self.timers.insert((self.now + after, self.count), event);
    }
}

/// Gossip is as frequent between distant nodes as between near ones: only what waits for an answer gets `slack`.
fn config(slack: Duration) -> Config {
    let often = |frequency| {
        Some(PeriodicParams {
            frequency,
            num_members: NonZeroUsize::new(2).expect("it is not zero"),
        })
    };
    Config {
        probe_period: PROBE + slack * 3 / 2,
        probe_rtt: ANSWER + slack,
        num_indirect_probes: NonZeroUsize::new(3).expect("it is not zero"),
        max_transmissions: NonZeroU8::new(10).expect("it is not zero"),
        suspect_to_down_after: SUSPICION + slack * 2,
        remove_down_after: None,
        notify_down_members: true,
        periodic_announce_to_down_members: often(RETURN),
        periodic_gossip: often(PROBE),
        ..Config::simple()
    }
}

impl Presence {
    /// What `me` knows when it starts: nothing. `now` is the time since any moment. Answers may take `slack` longer than
    /// between near nodes.
    #[must_use]
    pub fn new(me: Origin, slack: Duration, seed: u64, now: Duration) -> Self {
        Presence {
            foca: Foca::new(name(me), config(slack), StdRng::seed_from_u64(seed), PostcardCodec),
            orders: Orders::default(),
            lived: Duration::ZERO,
            last: now,
            heard: BTreeMap::new(),
            greeted: BTreeMap::new(),
        }
    }

    /// A node that is linked, and may know others.
    pub fn meet(&mut self, peer: Origin) {
        let greeted = self.foca.announce(name(peer), &mut self.orders);
        note(greeted);
    }

    /// Meets linked nodes of which nothing is known, or which were taken for dead. When a node has lost all others, it asks
    /// nobody any more whether they are back. If that has happened to every node, only the links show that they are.
    pub fn meet_linked(&mut self, peers: &[Origin]) {
        let states = self.foca.iter_membership_state();
        let there = states.filter(|member| member.state() != State::Down);
        let there: BTreeSet<NodeId> = there.map(|member| member.id().node).collect();
        for peer in peers.iter().filter(|peer| !there.contains(&peer.node)) {
            let greeted = self.greeted.get(&peer.node);
            if greeted.is_none_or(|greeted| self.lived.saturating_sub(*greeted) >= RETURN) {
                self.greeted.insert(peer.node, self.lived);
                self.meet(*peer);
            }
        }
    }

    /// Takes a message of another node.
    pub fn take(&mut self, from: NodeId, message: &[u8]) {
        self.heard.insert(from, self.lived);
        let taken = self.foca.handle_data(message, &mut self.orders);
        note(taken);
        // Under a new name foca probes nobody until it next applies news. If all links break now, none would ever come.
        let resumed = self.foca.apply_many(std::iter::empty(), false, &mut self.orders);
        note(resumed);
    }

    /// Lets time pass. Messages that have come should be taken before, because a node that was held up finds them in its
    /// queue.
    pub fn pass(&mut self, now: Duration) {
        self.lived += now.saturating_sub(self.last).min(LATE);
        self.last = now;
        self.orders.now = self.lived;
        while let Some(first) = self.orders.timers.first_entry()
            && first.key().0 <= self.lived
        {
            let timer = first.remove();
            let handled = self.foca.handle_timer(timer, &mut self.orders);
            note(handled);
        }
    }

    /// The messages to send, each with its receiver. None of them has to arrive.
    pub fn send(&mut self) -> Vec<(NodeId, Vec<u8>)> {
        std::mem::take(&mut self.orders.sent)
    }

    /// The other nodes that this one has heard of.
    #[must_use]
    pub fn health(&self) -> BTreeMap<NodeId, Health> {
        let health = |node, state| match state {
            State::Alive => Health::Alive,
            // Others may have given up a busy node that has answered this one meanwhile.
            State::Down if !self.has_heard(node) => Health::Failed,
            State::Suspect | State::Down => Health::Suspect,
        };
        let members = self.foca.iter_membership_state();
        members
            .map(|member| (member.id().node, health(member.id().node, member.state())))
            .collect()
    }

    /// Whether a node has lately sent something to this one.
    fn has_heard(&self, node: NodeId) -> bool {
        let heard = self.heard.get(&node);
        heard.is_some_and(|heard| self.lived.saturating_sub(*heard) < HEARD)
    }
}

fn name(origin: Origin) -> Name {
    Name {
        node: origin.node,
        incarnation: origin.incarnation,
        renewal: 0,
    }
}

/// Messages may be late, doubled or of another version. foca ignores them, and says so.
fn note(result: Result<(), foca::Error>) {
    if let Err(error) = result {
        tracing::debug!(%error, "a message about who is alive was not used");
    }
}

#[cfg(test)]
mod tests;
