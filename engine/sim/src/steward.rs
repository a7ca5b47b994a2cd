//! Changes the members of the cluster while it runs, as an operator does.

use synapse_engine_cluster::Command;
use synapse_engine_identity::{Incarnation, Origin, TxnId};
use synapse_engine_replication::{Duty, MemberChange};
use synapse_wal_types::Lsn;

use crate::laws;
use crate::mutation;
use crate::node::{Node, Phase};
use crate::violation::Law;
use crate::world::{Event, World};

/// A cluster never has fewer nodes than this.
const NODES_MIN: usize = 2;
/// A run never has more nodes than this, including those that have left.
pub(crate) const NODES_MAX: usize = 9;

/// The membership change in progress, and those to come.
#[derive(Debug)]
pub(crate) struct Steward {
    plan: Plan,
    /// How many changes are still to be made.
    left: u64,
    ways: Ways,
}

/// The kinds of membership changes in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ways {
    /// Nodes join.
    In,
    /// They also leave in an orderly way.
    Out,
    /// They are also removed while dead, or as if they were.
    Dead,
}

impl Ways {
    pub(crate) const ALL: [Ways; 4] = [Ways::In, Ways::Out, Ways::Dead, Ways::Dead];
}

/// One membership change in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Plan {
    Nothing,
    /// This node joins, and waits until all members count it.
    Joining(Origin),
    /// It is copied from the first node, which pauses meanwhile.
    Copying(usize, Origin),
    /// This node writes no more. It leaves when the others have everything that it wrote.
    Draining(usize),
    /// These nodes were removed. The others find out what they hold of these nodes' transactions.
    Removing(Vec<usize>),
}

impl Steward {
    pub(crate) fn new(left: u64, ways: Ways) -> Self {
        Steward {
            plan: Plan::Nothing,
            left,
            ways,
        }
    }

    /// Whether nodes leave in this run.
    pub(crate) fn shrinks(&self) -> bool {
        self.ways != Ways::In
    }

    /// Whether no membership change is in progress.
    pub(crate) fn rests(&self) -> bool {
        self.plan == Plan::Nothing
    }

    /// Whether no more changes are to be made.
    pub(crate) fn is_done(&self) -> bool {
        self.left == 0 && self.rests()
    }

    /// Whether this node pauses its applications, so that it can be copied.
    pub(crate) fn pauses(&self, node: usize) -> bool {
        matches!(self.plan, Plan::Copying(donor, _) if donor == node)
    }

    /// Whether applications have left this node, because it is about to leave.
    pub(crate) fn drains(&self, node: usize) -> bool {
        self.plan == Plan::Draining(node)
    }
}

impl World {
    /// Takes the next step of the current change, or begins a new change.
    pub(crate) fn steward(&mut self) {
        match self.steward.plan.clone() {
            Plan::Nothing if self.calm || self.steward.left == 0 => {
                self.steward.left = 0;
                return;
            }
            Plan::Nothing if self.options.joined && !self.rng.one_in(10) => {}
            Plan::Nothing => self.begin_change(),
            Plan::Joining(joiner) => {
                if self.metadata.members().is_counted(joiner.node) || mutation::copies_too_early() {
                    let donors: Vec<usize> = self.present().map(|(at, _)| at).collect();
                    let donor = donors[self.rng.index(donors.len())];
                    self.steward.plan = Plan::Copying(donor, joiner);
                }
            }
            Plan::Copying(donor, joiner) => {
                if self.is_still(donor) {
                    self.copy_node(donor, joiner);
                    self.steward.plan = Plan::Nothing;
                }
            }
            Plan::Draining(node) => {
                if self.is_still(node) && self.is_held_everywhere(node) {
                    self.report.add("nodes left", 1);
                    self.nodes[node].drained = true;
                    self.end_node(node);
                    self.agree(MemberChange::Remove(self.nodes[node].origin));
                    self.steward.plan = Plan::Removing(vec![node]);
                }
            }
            Plan::Removing(nodes) => {
                let members = self.metadata.members();
                if members.removed().all(|removed| members.cut(removed).is_some()) {
                    nodes.iter().for_each(|node| self.end_node(*node));
                    self.steward.plan = Plan::Nothing;
                }
            }
        }
        let delay = self.rng.latency(self.unhurried(4_000));
        self.schedule.after(delay, Event::Steward);
    }

    /// Crashes the node's journal: it loses what is not durable. This does not happen while a node is being removed. A
    /// crash could then take the only journals with transactions of that node that others have applied. Nobody could
    /// restore these, and the others would have to be copied anew.
    pub(crate) fn lose_power(&mut self, node: usize) {
        if !matches!(self.steward.plan, Plan::Removing(_)) {
            self.nodes[node].disk.crash(&mut self.rng);
            self.nodes[node].unsafe_to_send.clear();
        }
    }

    fn begin_change(&mut self) {
        let lacks = |(_, n): (usize, &Node)| n.daemon.as_ref().is_none_or(|daemon| daemon.phase == Phase::Lacking);
        if self.steward.ways == Ways::Dead && self.present().any(lacks) {
            return;
        }
        self.steward.left -= 1;
        // The first node sets policies, so it is never removed.
        let others: Vec<usize> = self.present().map(|(at, _)| at).filter(|at| *at != 0).collect();
        let may_shrink = self.steward.shrinks() && others.len() + 1 > NODES_MIN + usize::from(self.options.joined);
        let grows = self.nodes.len() < NODES_MAX && (!may_shrink || self.rng.percent(50));
        if grows {
            let joiner = self.joiner();
            self.trace(0, || format!("{joiner} JOINS"));
            self.agree(MemberChange::Join(joiner));
            self.steward.plan = Plan::Joining(joiner);
        } else if may_shrink {
            let node = others[self.rng.index(others.len())];
            match if self.steward.ways == Ways::Dead {
                self.rng.below(3)
            } else {
                0
            } {
                0 => self.steward.plan = Plan::Draining(node),
                kind => {
                    let mut removed = vec![node];
                    // Removes two at once, because one may have seen transactions that only the other had.
                    let second = others.iter().copied().find(|other| *other != node);
                    removed.extend(
                        second.filter(|_| others.len() > NODES_MIN && !self.options.joined && self.rng.percent(50)),
                    );
                    if kind == 1 {
                        removed.iter().for_each(|node| self.end_node(*node));
                    }
                    for node in &removed {
                        self.report.add(
                            if kind == 1 {
                                "dead nodes removed"
                            } else {
                                "live nodes removed"
                            },
                            1,
                        );
                        self.agree(MemberChange::Remove(self.nodes[*node].origin));
                    }
                    self.steward.plan = Plan::Removing(removed);
                }
            }
        }
    }

    /// The origin of a new node, or a new incarnation of one that was removed.
    fn joiner(&mut self) -> Origin {
        let gone = self.nodes.iter().map(|n| n.origin);
        let gone: Vec<Origin> = gone
            .filter(|origin| self.metadata.members().get(origin.node).is_none())
            .collect();
        let back = gone.iter().max().copied().filter(|_| self.rng.percent(60));
        match back {
            Some(Origin { node, incarnation }) => {
                self.report.add("nodes that came back", 1);
                let incarnation = Incarnation(incarnation.0 + 1);
                Origin { node, incarnation }
            }
            None => Origin {
                node: format!("n{}", self.nodes.len() + 1)
                    .parse()
                    .expect("a letter and a digit"),
                incarnation: Incarnation(1),
            },
        }
    }

    fn has_carried_over(&mut self, node: usize) -> bool {
        let n = &self.nodes[node];
        let stored = |peer| {
            let peer = self.nodes.iter().find(|it| it.origin == peer);
            peer.map(|peer| peer.disk.durable_end(n.origin)).unwrap_or_default()
        };
        let mut carryover = n.process.carryover;
        let is_done = carryover.is_done(&n.members, n.origin, n.disk.end(n.origin), stored);
        self.nodes[node].process.carryover = carryover;
        is_done
    }

    /// Confirms what the others wait for, as soon as it is true.
    pub(crate) fn do_duties(&mut self, node: usize) {
        let has_carried_over = !self.options.joined || self.has_carried_over(node);
        let n = &self.nodes[node];
        let by = n.origin.node;
        let said = n.members.duties(by).filter_map(|duty| match duty {
            Duty::Count(_) | Duty::Complete { .. } if !has_carried_over => None,
            Duty::Count(joiner) => Some(MemberChange::Count { joiner, by }),
            Duty::Hold { removed, asked } => {
                let up_to = n.disk.end(removed);
                let durable = n.disk.durable_end(removed) == up_to;
                durable.then_some(MemberChange::Hold {
                    removed,
                    asked,
                    by,
                    up_to,
                })
            }
            Duty::Complete { asked } => {
                let held = |removed| Some(n.disk.durable_end(removed)) >= n.members.cut(removed);
                let applied = n
                    .daemon
                    .as_ref()
                    .is_some_and(|daemon| daemon.kernel.stability().is_complete());
                (applied && n.members.removed().all(held)).then_some(MemberChange::Complete { asked, by })
            }
        });
        for change in said.collect::<Vec<_>>() {
            let delay = self.rng.latency(2_000);
            self.schedule
                .after(delay, Event::Propose(Box::new(Command::Member(change))));
        }
    }

    /// Whether two nodes may link: neither knows that the other was removed.
    pub(crate) fn accept_each_other(&self, one: usize, other: usize) -> bool {
        let refuses = |a: usize, b: usize| self.nodes[a].members.was_removed(self.nodes[b].origin);
        mutation::hears_removed() || (!refuses(one, other) && !refuses(other, one))
    }

    /// Whether a node is idle, and its journal holds everything that its server holds.
    fn is_still(&self, node: usize) -> bool {
        let n = &self.nodes[node];
        let Some(daemon) = n.daemon.as_ref().filter(|_| self.idle(node)) else {
            return false;
        };
        let wal = &n.server.wal;
        let last = wal.commits().last().map_or(Lsn::ZERO, |commit| commit.end);
        let journalled = n.disk.logs.values().all(|log| log.durable_end() == log.end());
        last <= wal.flushed()
            && last <= daemon.sent
            && daemon.mending.is_none()
            && daemon.kernel.next_recheck().is_none()
            && n.server.xacts.in_progress(None).is_empty()
            && n.apps.iter().all(|app| app.script.is_empty())
            && journalled
            && n.is_settled()
    }

    /// Whether every other node holds everything that this one wrote. Any of them may be lost next.
    fn is_held_everywhere(&self, node: usize) -> bool {
        let (origin, last) = (self.nodes[node].origin, laws::last_local(self, node));
        self.present()
            .all(|(at, n)| at == node || n.disk.durable_end(origin) >= last)
    }

    /// Takes a removed node out of the simulation.
    fn end_node(&mut self, node: usize) {
        if self.nodes[node].gone {
            return;
        }
        // What it wrote, and what only it has, is lost. Nobody reads its disk any more.
        self.server_crash(node);
        self.engine_crash(node);
        self.nodes[node].gone = true;
    }

    /// Adds a new node as a copy of another: a server with its rows, and journals with the transactions that are not
    /// stable.
    fn copy_node(&mut self, donor: usize, joiner: Origin) {
        self.report.add("nodes joined", 1);
        self.trace(donor, || format!("is copied to {joiner}"));
        for block in self.nodes[donor].disk.logs.values().flat_map(crate::disk::Log::blocks) {
            let stamp = block.stamp(0);
            self.stamps.entry(stamp.txn).or_insert(stamp);
        }
        let mut node = self.new_node(joiner);
        let from = &self.nodes[donor];
        let Some(daemon) = from.daemon.as_ref() else { return };
        let origin = from.origin;
        let stamp = |lsn| self.stamps[&TxnId { origin, lsn }].clone();
        node.server.copy(&from.server, (origin, self.roident(origin)), stamp);
        let mut progress = daemon.kernel.stamper().state().clone();
        progress.applied.advance(from.origin, progress.last_txn);
        progress.last_txn = Lsn::ZERO;
        progress.captured = node.server.wal.inserted();
        node.disk = from.disk.copy(joiner, progress);
        (node.terms, node.server.fenced_until) = (from.terms.copy(), from.server.fenced_until);
        self.metadata.install(&mut node);
        if let Err(what) = laws::a_share_has_one_owner(self, &node, donor) {
            self.violate(Law::AShareHasOneOwner, what);
        }
        self.add_node(node);
    }
}
