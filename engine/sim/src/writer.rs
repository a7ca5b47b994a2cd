//! The writer lease and quorum commit, among nodes that crash and messages that come late, twice or never.
//!
//! Any node may get the next epoch at any moment: the laws must not rest on a good guess of who has failed.

use std::collections::BTreeMap;

use synapse_engine_cluster::succession::{Seal, Witness, half, inheritance, quorum, reached_by};
use synapse_engine_identity::{Incarnation, NodeId, Origin, VersionVector};
use synapse_engine_replication::Monotonic;
use synapse_wal_types::Lsn;

use crate::rng::Rng;

const SEEDS: u64 = 2_000;
const VALID: u64 = 150;
const MISSING: &str = "nothing acknowledged is missing";
const ONE: &str = "one writer at a time";

/// A rule that is left out, to show that the simulation notices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Omission {
    EpochInAcknowledgement,
    DurableEpoch,
    CatchUp,
    Majority,
    Grants,
    GrantsBeforeStart,
}

#[derive(Clone)]
enum Message {
    Renew { epoch: u64, asked: u64 },
    Renewed { epoch: u64, asked: u64, knows: u64 },
    Seal(u64),
    Sealed(u64, Seal),
    Hold(Lsn),
    Held(Lsn, u64),
}

#[derive(Default)]
struct Term {
    epoch: u64,
    seals: BTreeMap<NodeId, Seal>,
    /// Until when each node's renewal may be relied on.
    renewed: BTreeMap<usize, u64>,
    held: BTreeMap<usize, Lsn>,
    /// The end of its own stream when the gate opened.
    opened: Option<Lsn>,
}

struct Node {
    origin: Origin,
    witness: Witness,
    remembered: u64,
    holds: VersionVector,
    term: Option<Term>,
}

impl Node {
    fn learn(&mut self, epoch: u64) {
        if self.witness.learn(epoch) {
            self.term = None;
        }
    }
}

struct World {
    omission: Option<Omission>,
    now: u64,
    nodes: Vec<Node>,
    /// Arrival, sender, receiver.
    flying: Vec<(u64, usize, usize, Message)>,
    rng: Rng,
    /// The node whose messages take long.
    cut: usize,
    /// What each writer began with, and what its clients were told, by epoch.
    began: BTreeMap<u64, VersionVector>,
    acknowledged: BTreeMap<u64, (Origin, Lsn)>,
}

impl World {
    fn send(&mut self, from: usize, to: usize, message: &Message) {
        for _ in 0..[0, 1, 1, 1, 2][self.rng.index(5)] {
            let is_cut = from != to && [from, to].contains(&self.cut);
            self.flying.push((
                self.now + self.rng.below(if is_cut { 5 * VALID } else { 10 }),
                from,
                to,
                message.clone(),
            ));
        }
    }

    fn writes(&self, at: usize) -> bool {
        let term = self.nodes[at].term.as_ref().filter(|term| term.opened.is_some());
        term.and_then(|term| reached_by(term.renewed.values(), half(self.nodes.len()))) > Some(&self.now)
    }

    fn act(&mut self, at: usize) {
        let writes = self.writes(at);
        let Node {
            term: Some(term),
            holds,
            origin,
            ..
        } = &mut self.nodes[at]
        else {
            return;
        };
        holds.advance(*origin, Lsn(holds.get(*origin).0 + u64::from(writes)));
        let message = match term.opened {
            _ if self.rng.one_in(2) => Message::Renew {
                epoch: term.epoch,
                asked: self.now,
            },
            None => Message::Seal(term.epoch),
            Some(_) => Message::Hold(holds.get(*origin)),
        };
        (0..self.nodes.len()).for_each(|to| self.send(at, to, &message));
    }

    fn deliver(&mut self, from: usize, to: usize, message: Message) -> Option<Message> {
        let (sender, members, omission) = (self.nodes[from].origin, self.nodes.len(), self.omission);
        let keeps = |rule| omission != Some(rule);
        let node = &mut self.nodes[to];
        match message {
            Message::Renew { epoch, asked } => {
                node.learn(epoch);
                node.witness.renew(
                    sender.node,
                    epoch,
                    Monotonic(self.now + VALID * u64::from(keeps(Omission::Grants))),
                );
                return Some(Message::Renewed {
                    epoch,
                    asked,
                    knows: node.witness.epoch(),
                });
            }
            Message::Seal(epoch) => {
                node.learn(epoch);
                node.remembered = node.remembered.max(epoch * u64::from(keeps(Omission::DurableEpoch)));
                return (node.witness.epoch() == epoch)
                    .then(|| Message::Sealed(epoch, node.witness.seal(node.holds.clone(), Monotonic(self.now))));
            }
            Message::Hold(lsn) => {
                node.holds.advance(sender, lsn);
                return Some(Message::Held(
                    lsn,
                    node.witness.epoch() * u64::from(keeps(Omission::EpochInAcknowledgement)),
                ));
            }
            Message::Renewed { epoch, asked, knows } => {
                node.learn(knows);
                node.term
                    .as_mut()
                    .filter(|term| term.epoch == epoch)?
                    .renewed
                    .insert(from, asked + VALID * 2 / 3);
            }
            Message::Sealed(epoch, seal) => {
                let term = node
                    .term
                    .as_mut()
                    .filter(|term| term.epoch == epoch && term.opened.is_none())?;
                term.seals.insert(sender.node, seal);
                let inherited = inheritance(&term.seals, if keeps(Omission::Majority) { members } else { 1 })?;
                if keeps(Omission::CatchUp) {
                    node.holds.join(&inherited);
                }
                term.opened = Some(node.holds.get(node.origin));
                self.began.insert(epoch, node.holds.clone());
            }
            Message::Held(lsn, knows) => {
                node.learn(knows);
                let term = node.term.as_mut()?;
                term.held.insert(from, lsn);
                let held = *reached_by(term.held.values(), quorum(members, 1, 0))?;
                if held > term.opened? {
                    let told = self.acknowledged.entry(term.epoch).or_insert((node.origin, held));
                    told.1 = told.1.max(held);
                }
            }
        }
        None
    }
}

/// Returns how many writers have acknowledged something, and the laws that were broken.
fn run(seed: u64, omission: Option<Omission>) -> (usize, Vec<&'static str>) {
    let node = |n| Node {
        origin: Origin {
            node: format!("n{n}").parse().expect("it is a name"),
            incarnation: Incarnation(1),
        },
        witness: Witness::new(0, Monotonic(0)),
        remembered: 0,
        holds: VersionVector::new(),
        term: None,
    };
    let mut world = World {
        omission,
        now: 0,
        nodes: (0..2 + seed % 4).map(node).collect(),
        flying: Vec::new(),
        rng: Rng::new(seed),
        cut: 0,
        began: BTreeMap::new(),
        acknowledged: BTreeMap::new(),
    };
    let (members, mut epoch, mut broken) = (world.nodes.len(), 0, Vec::new());
    while world.now < 3_000 {
        world.now += 1;
        let now = world.now;
        let at = world.rng.index(members);
        let node = &mut world.nodes[at];
        match world.rng.below(300) {
            0 => {
                epoch += 1;
                node.learn(epoch);
                node.term = Some(Term {
                    epoch,
                    ..Term::default()
                });
            }
            1 | 2 => {
                let forgotten = VALID * u64::from(omission != Some(Omission::GrantsBeforeStart));
                (node.witness, node.term) = (Witness::new(node.remembered, Monotonic(now + forgotten)), None);
            }
            3 => world.cut = at,
            4..100 => world.act(at),
            _ => {}
        }
        for (_, from, to, message) in world
            .flying
            .extract_if(.., |(arrival, ..)| *arrival <= now)
            .collect::<Vec<_>>()
        {
            if let Some(answer) = world.deliver(from, to, message) {
                world.send(to, from, &answer);
            }
        }
        broken.extend(((0..members).filter(|at| world.writes(*at)).count() > 1).then_some(ONE));
    }
    for (epoch, (origin, lsn)) in &world.acknowledged {
        broken.extend(
            world
                .began
                .range(epoch + 1..)
                .any(|(_, began)| began.get(*origin) < *lsn)
                .then_some(MISSING),
        );
    }
    (world.acknowledged.len(), broken)
}

#[test]
fn writers_keep_their_laws_under_faults() {
    let mut writers = 0;
    for seed in 0..SEEDS {
        let (count, broken) = run(seed, None);
        assert_eq!(broken.first(), None, "seed {seed}");
        writers += count as u64;
    }
    assert!(writers > 2 * SEEDS, "only {writers} writers have acknowledged a commit");
}

#[test]
fn each_rule_of_the_writer_lease_is_needed() {
    for (omission, law) in [
        (Omission::EpochInAcknowledgement, MISSING),
        (Omission::DurableEpoch, MISSING),
        (Omission::CatchUp, MISSING),
        (Omission::Majority, MISSING),
        (Omission::Grants, ONE),
        (Omission::GrantsBeforeStart, ONE),
    ] {
        assert!(
            (0..10 * SEEDS).any(|seed| run(seed, Some(omission)).1.contains(&law)),
            "{omission:?} breaks no law"
        );
    }
}
