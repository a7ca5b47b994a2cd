//! What the nodes of one cell have reported, and where a transaction goes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use synapse_engine_context::config::endpoint::{EndpointSection, Quorum, Writes};
use synapse_engine_identity::{NodeId, Origin, Region, VersionVector};
use synapse_shard_control::Report;
use tokio::time::Instant;

use crate::balance::{Breaker, Candidate, choose};
use crate::contact::Contact;
use crate::node_pools::{Access, NodePools, PoolName};
use crate::types::NodeTypes;

/// How many positions are kept over `max-lag`.
const SAMPLES: u32 = 20;

/// A reader's claim on its node. The node counts them.
pub(crate) type Seat = Arc<NodeId>;

/// When the writer was asked, and what it had committed.
pub(crate) type Floor = (Instant, Arc<VersionVector>);

pub(crate) struct Known {
    pub(crate) contact: Arc<Contact>,
    pub(crate) report: Arc<Report>,
    pub(crate) types: Arc<NodeTypes>,
    heard: Instant,
    /// When it first answered at another address after that.
    elsewhere: Option<Instant>,
    writer: Option<Arc<NodePools>>,
    general: Option<Arc<NodePools>>,
    pub(crate) breaker: Breaker,
    seat: Seat,
    /// Why it gets no readers.
    pub(crate) excluded: Option<&'static str>,
}

impl Known {
    pub(crate) fn readers(&self) -> usize {
        Arc::strong_count(&self.seat) - 1
    }

    pub(crate) fn general(&self) -> Option<&Arc<NodePools>> {
        self.general.as_ref().filter(|node_pools| !node_pools.is_closing())
    }

    fn all_pools(&self) -> impl Iterator<Item = &Arc<NodePools>> {
        self.writer.iter().chain(&self.general)
    }

    /// Notes an answer at another address. Returns whether the way is silent, and not the node: one that was frozen
    /// answers at all addresses at about the same time.
    fn answers_elsewhere(&mut self, now: Instant, patience: Duration) -> bool {
        now - *self.elsewhere.get_or_insert(now) >= patience / 2 && now - self.heard > patience
    }
}

#[derive(Default)]
pub(crate) struct Directory {
    pub(crate) config: EndpointSection,
    /// The endpoint's.
    region: Option<Region>,
    pub(crate) nodes: BTreeMap<NodeId, Known>,
    /// They outlast a contact: sessions that return to the node have not moved.
    types: BTreeMap<NodeId, (Origin, Arc<NodeTypes>)>,
    /// Where writes go now.
    pub(crate) writer: Option<Arc<NodePools>>,
    /// What any node had applied, at moments back to `max-lag` ago.
    history: VecDeque<(Instant, VersionVector)>,
    choices: usize,
    /// Whether clients have to look at their pools.
    stirred: bool,
    /// Clients that wait for a writer stand in line here.
    pub(crate) line: Arc<tokio::sync::Mutex<()>>,
    pub(crate) floor: Arc<tokio::sync::Mutex<Option<Floor>>>,
}

impl Directory {
    pub(crate) fn new(config: EndpointSection, region: Option<Region>) -> Self {
        Directory {
            config,
            region,
            ..Directory::default()
        }
    }

    /// Of two addresses of one node the first to answer counts, until it is silent while the other answers.
    pub(crate) fn hear(&mut self, contact: &Arc<Contact>, report: Report, heard: Instant) {
        let (node, report) = (report.origin.node, Arc::new(report));
        if let Some(known) = self.nodes.get_mut(&node)
            && known.contact.number != contact.number
            && known.answers_elsewhere(heard, self.config.failover_after)
        {
            let silent = Arc::clone(&known.contact);
            silent.end();
            self.forget(&silent);
        }
        let types = self.types_of(report.origin);
        let new = || Known {
            types,
            contact: Arc::clone(contact),
            report: Arc::clone(&report),
            heard,
            elsewhere: None,
            writer: None,
            general: None,
            breaker: Breaker::default(),
            seat: Arc::new(node),
            excluded: None,
        };
        let known = self.nodes.entry(node).or_insert_with(new);
        if known.contact.number == contact.number {
            (known.report, known.heard, known.elsewhere) = (report, heard, None);
        }
    }

    pub(crate) fn types_of(&mut self, origin: Origin) -> Arc<NodeTypes> {
        self.types
            .retain(|node, (known, _)| *node != origin.node || *known == origin);
        let (_, types) = self
            .types
            .entry(origin.node)
            .or_insert_with(|| (origin, Arc::default()));
        Arc::clone(types)
    }

    pub(crate) fn forget(&mut self, contact: &Contact) {
        let is_its = |_: &NodeId, known: &mut Known| known.contact.number == contact.number;
        for (_, known) in self.nodes.extract_if(.., is_its) {
            for node_pools in known.all_pools() {
                self.stirred |= node_pools.follow(None);
            }
        }
    }

    pub(crate) fn own(&self) -> Option<&Known> {
        self.nodes.values().find(|known| known.contact.address().is_none())
    }

    /// The nodes in contact that another one reports as removed. After the loss of a majority they may not know it, and choose a
    /// writer among themselves. Those that the endpoint's own node has removed have no say.
    fn removed(&self) -> Vec<Origin> {
        let has_say = |known: &&Known| {
            self.own()
                .is_none_or(|own| !own.report.removed.0.contains(&known.report.origin))
        };
        let is_removed = |origin: &Origin| {
            self.nodes
                .values()
                .filter(has_say)
                .any(|by| by.report.removed.0.contains(origin))
        };
        self.nodes
            .values()
            .map(|known| known.report.origin)
            .filter(is_removed)
            .collect()
    }

    /// Opens and shuts the pools of nodes by the reports. Returns whether the clients have to be woken.
    pub(crate) fn review(&mut self) -> bool {
        let removed = self.removed();
        let reports = self.nodes.values().map(|known| &known.report);
        let epoch = reports
            .filter(|report| !removed.contains(&report.origin))
            .map(|report| report.epoch)
            .max();
        for known in self.nodes.values_mut() {
            let (report, is_member) = (&known.report, !removed.contains(&known.report.origin));
            // A frozen writer does not say that it has lost the lease. The others do.
            let term = report.writer.filter(|_| is_member && Some(report.epoch) == epoch);
            let general = report.general.filter(|_| is_member);
            for (node_pools, gate) in [(&mut known.writer, term), (&mut known.general, general)] {
                self.stirred |= node_pools.as_ref().is_some_and(|node_pools| node_pools.follow(gate));
                node_pools.take_if(|node_pools| node_pools.is_shut());
                if let (None, Some(gate)) = (&node_pools, gate) {
                    let (contact, types) = (Arc::clone(&known.contact), Arc::clone(&known.types));
                    *node_pools = Some(NodePools::new(report, gate, contact, types));
                }
            }
        }
        self.review_readers();
        self.review_writer();
        std::mem::take(&mut self.stirred)
    }

    fn review_readers(&mut self) {
        let (now, max_lag) = (Instant::now(), self.config.max_lag);
        if self.history.back().is_none_or(|(at, _)| now - *at >= max_lag / SAMPLES) {
            let mut newest = VersionVector::new();
            self.nodes
                .values()
                .filter(|known| known.general.is_some())
                .for_each(|known| newest.join(&known.report.applied));
            self.history.push_back((now, newest));
        }
        while self.history.get(1).is_some_and(|(at, _)| now - *at >= max_lag) {
            self.history.pop_front();
        }
        let due = self.history.front().filter(|(at, _)| now - *at >= max_lag);
        for known in self.nodes.values_mut() {
            if let Some(node_pools) = &known.writer {
                node_pools.follow_writer(&known.report);
            }
            for node_pools in known.all_pools() {
                node_pools.follow_node(&known.report);
            }
            let reasons = [
                (known.general().is_none(), "closed"),
                (now - known.heard > self.config.failover_after, "silent"),
                (known.breaker.is_open(now), "failing"),
                (
                    known.report.in_doubt || due.is_some_and(|(_, due)| !known.report.applied.covers_all(due)),
                    "lagging",
                ),
            ];
            known.excluded = reasons.into_iter().find_map(|(holds, why)| holds.then_some(why));
        }
    }

    fn review_writer(&mut self) {
        let able = || {
            self.nodes
                .values()
                .filter(|known| self.config.quorum == Quorum::Off || known.report.synchronous)
        };
        // A node that has come back catches up first. One that writes is not left for its lag.
        let fits = |known: &Known| known.excluded.is_none() || known.excluded == Some("lagging") && self.writes(known);
        let nearest =
            able().find(|known| self.config.writes == Writes::Nearest && known.contact.nearest && fits(known));
        let node_pools = nearest
            .and_then(Known::general)
            .or_else(|| able().find_map(|known| known.writer.as_ref()));
        let node_pools = node_pools.filter(|node_pools| !node_pools.is_closing()).cloned();
        if node_pools.as_ref().map(Arc::as_ptr) != self.writer.as_ref().map(Arc::as_ptr) {
            self.close_pools(|(access, _)| *access == Access::Write);
            self.writer = node_pools.inspect(
                |node_pools| tracing::info!(node = %node_pools.origin.node, "the endpoint sends writes to this node"),
            );
        }
    }

    pub(crate) fn writes(&self, known: &Known) -> bool {
        self.writer
            .as_ref()
            .is_some_and(|node_pools| node_pools.origin == known.report.origin)
    }

    /// Also one that is closing, and still has transactions.
    pub(crate) fn gates_of_writers(&self) -> impl Iterator<Item = Arc<NodePools>> {
        self.nodes.values().filter_map(|known| known.writer.clone())
    }

    pub(crate) fn hands_over(&self) -> bool {
        let mut gates = self.nodes.values().filter_map(|known| known.report.writer);
        gates.any(|gate| gate.closing)
    }

    pub(crate) fn writing(&self) -> Option<&Known> {
        self.nodes.get(&self.writer.as_ref()?.origin.node)
    }

    /// How near the writer is. During a failover the nearest node counts, which may be the next.
    pub(crate) fn nearness(&self) -> usize {
        let of = |known: &Known| Region::nearness(self.region.as_ref(), known.report.region.0.as_ref());
        let nearest = || self.nodes.values().map(of).max();
        self.writing().map(of).or_else(nearest).unwrap_or(0)
    }

    pub(crate) fn serves(&self, access: Access) -> bool {
        self.writer.is_some() || access == Access::Read && self.nodes.values().any(|known| known.excluded.is_none())
    }

    /// A reader stays with its node while it can: its reads never go back in time. A new one gets one of the nearest nodes,
    /// and the writer only if that is nearer than all others.
    pub(crate) fn reader(&mut self, seat: &mut Option<Seat>, key: impl FnOnce() -> String) -> Option<&Known> {
        let takes = |known: &Known| known.excluded.is_none() && !self.writes(known);
        if !seat.as_ref().is_some_and(|seat| {
            self.nodes
                .get(seat)
                .is_some_and(|known| takes(known) && Arc::ptr_eq(seat, &known.seat))
        }) {
            let candidate = |known: &Known| Candidate {
                node: *known.seat,
                readers: known.readers(),
                weight: known.report.weight,
            };
            let nearness = |known: &Known| Region::nearness(self.region.as_ref(), known.report.region.0.as_ref());
            let usable = self.nodes.values().filter(|known| takes(known) || self.writes(known));
            let nearest = usable.map(nearness).max();
            let candidates: Vec<_> = self
                .nodes
                .values()
                .filter(|known| takes(known) && Some(nearness(known)) == nearest)
                .map(candidate)
                .collect();
            *seat = choose(self.config.balance, &candidates, self.choices, &key())
                .map(|node| Arc::clone(&self.nodes[&node].seat));
            self.choices += 1;
        }
        seat.as_ref().map_or(self.writing(), |seat| self.nodes.get(seat))
    }

    /// The node to ask about roles and functions: the writer, or else any that answers.
    pub(crate) fn informant(&self) -> Option<(Arc<Contact>, Arc<Report>)> {
        let other = || {
            self.nodes
                .values()
                .filter(|known| known.general.is_some() || known.report.leaving)
                .max_by_key(|known| (known.excluded.is_none(), known.general.is_some()))
        };
        self.writing()
            .or_else(other)
            .map(|known| (Arc::clone(&known.contact), Arc::clone(&known.report)))
    }

    /// The names of the prepared transactions of each member but this one. `None` for one that does not tell.
    pub(crate) fn prepared_besides(&self, node: NodeId) -> Vec<(NodeId, Option<Vec<String>>)> {
        let members = self.nodes.get(&node).into_iter().flat_map(|known| &known.report.peers);
        let names = |other| {
            let known = self.nodes.get(other)?;
            let is_fresh = known.heard.elapsed() <= self.config.failover_after;
            known.report.prepared.0.clone().filter(|_| is_fresh)
        };
        let others = members.filter(|(other, _)| *other != node);
        others.map(|(other, _)| (*other, names(other))).collect()
    }

    pub(crate) fn all_pools(&self) -> Vec<Arc<NodePools>> {
        self.nodes.values().flat_map(Known::all_pools).cloned().collect()
    }

    pub(crate) fn close_pools(&mut self, which: impl Fn(&PoolName) -> bool) {
        self.all_pools()
            .iter()
            .for_each(|node_pools| node_pools.close_pools(&which));
        self.stirred = true;
    }

    /// Each node in a sentence.
    pub(crate) fn describe(&self) -> impl Iterator<Item = String> {
        self.nodes
            .iter()
            .map(|(node, Known { report, .. })| match (&report.unfit, report.writer) {
                (Some(why), _) => format!("{node}: {why}."),
                (None, _) if self.config.quorum != Quorum::Off && !report.synchronous => {
                    format!("{node} lacks synchronous_standby_names for quorum commit.")
                }
                (None, Some(gate)) if gate.closing => format!("{node} hands over."),
                (None, Some(_)) => format!("{node} is the writer."),
                (None, None) => format!("{node} is not the writer."),
            })
    }
}
