//! The directories of all cells, and the map that their nodes report.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use synapse_engine_context::config::endpoint::EndpointSection;
use synapse_engine_identity::{CellName, NodeId, Region};
use synapse_shard_control::Report;
use synapse_shard_map::{Map, ShardSet};
use tokio::time::Instant;

use crate::contact::Contact;
use crate::directory::{Directory, Known};
use crate::node_pools::{Access, NodePools, PoolName};

/// After so many times `failover-after` without a writer, `main` is away. Clients rather wait for a failover: a transaction that
/// has begun in another cell cannot always go on in `main`.
const AWAY: u32 = 3;

pub(crate) struct Cells {
    config: EndpointSection,
    region: Option<Region>,
    directories: BTreeMap<CellName, Directory>,
    /// `None` until a node has reported a second cell.
    pub(crate) map: Option<Arc<Map>>,
    /// The cell for what needs no certain one: logins, the catalogue, and statements without rows of their own. All cells have
    /// the same roles, schema and reference rows. It is `main`, unless that is away.
    pub(crate) any: CellName,
    /// A cell whose writer is nearer than that of `any`. It takes the logins, and what has the same answer in each cell.
    pub(crate) near: Option<CellName>,
    /// When `main` last had a writer, or the endpoint has begun.
    main_seen: Instant,
    /// Why there is no contact, by address.
    pub(crate) unreachable: BTreeMap<String, String>,
    pub(crate) paused: bool,
    pub(crate) stopping: bool,
}

impl Cells {
    pub(crate) fn new(config: EndpointSection, region: Option<Region>) -> Self {
        Cells {
            config,
            region,
            directories: BTreeMap::new(),
            map: None,
            any: CellName::MAIN,
            near: None,
            main_seen: Instant::now(),
            unreachable: BTreeMap::new(),
            paused: false,
            stopping: false,
        }
    }

    pub(crate) fn of(&mut self, cell: CellName) -> &mut Directory {
        let new = || Directory::new(self.config.clone(), self.region.clone());
        self.directories.entry(cell).or_insert_with(new)
    }

    pub(crate) fn reconfigure(&mut self, config: &EndpointSection) {
        self.config.clone_from(config);
        self.directories
            .values_mut()
            .for_each(|directory| directory.config.clone_from(config));
    }

    /// The node to ask about roles and the catalogue.
    pub(crate) fn informant(&mut self) -> Option<(Arc<Contact>, Arc<Report>)> {
        self.of(self.any).informant()
    }

    pub(crate) fn is_main_away(&self) -> bool {
        self.main_seen.elapsed() > (self.config.failover_after * AWAY).min(self.config.wait_timeout / 2)
    }

    /// Returns whether [`Cells::any`] or [`Cells::near`] has changed.
    pub(crate) fn review_any(&mut self) -> bool {
        let main = self.of(CellName::MAIN);
        if main.writer.is_some() || main.hands_over() {
            self.main_seen = Instant::now();
        }
        // A cell without shards may not have been added, or no longer follows the others.
        let able = || {
            let added = self.map.iter().flat_map(|map| map.placements());
            let added = added.filter(|placement| placement.serves != ShardSet::EMPTY);
            let has_writer = |cell: &CellName| self.directories.get(cell).is_some_and(|it| it.writer.is_some());
            added.map(|placement| placement.cell).filter(has_writer)
        };
        let nearness = |cell: &CellName| self.directories.get(cell).map_or(0, Directory::nearness);
        let nearest = |stays| able().min_by_key(|cell| (Reverse(nearness(cell)), Some(*cell) != stays));
        let any = match self.is_main_away() {
            true => nearest(Some(self.any)).unwrap_or(self.any),
            false => CellName::MAIN,
        };
        let near = self.region.as_ref().and_then(|_| nearest(self.near));
        let near = near.filter(|cell| nearness(cell) > nearness(&any));
        (
            std::mem::replace(&mut self.any, any),
            std::mem::replace(&mut self.near, near),
        ) != (any, near)
    }

    /// The longest between two regions, as the nodes have measured it.
    pub(crate) fn round_trip(&self) -> Duration {
        self.nodes()
            .map(|known| known.report.round_trip.0)
            .max()
            .unwrap_or_default()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Directory> {
        self.directories.values()
    }

    fn nodes(&self) -> impl Iterator<Item = &Known> {
        self.all().flat_map(|directory| directory.nodes.values())
    }

    fn own(&self) -> Option<&Known> {
        self.all().find_map(Directory::own)
    }

    /// Whether a node knows this cell.
    pub(crate) fn has(&self, cell: CellName) -> bool {
        let knows = |known: &Known| {
            let mut others = known.report.cells.0.iter().flat_map(|cells| &cells.others);
            known.report.cell.0 == cell || others.any(|(other, ..)| *other == cell)
        };
        self.nodes().any(knows)
    }

    pub(crate) fn lose(&mut self, contact: &Contact, error: &std::io::Error) {
        self.directories
            .values_mut()
            .for_each(|directory| directory.forget(contact));
        if let Some(address) = contact.address()
            && self.unreachable.insert(address.to_owned(), error.to_string()).is_none()
        {
            tracing::warn!(address, %error, "the endpoint does not reach a node; retrying");
        }
    }

    /// The addresses of members that it is not in contact with. Its own node knows best how they are reached from here.
    pub(crate) fn missing(&self) -> Vec<String> {
        let informants = self
            .nodes()
            .filter(|known| self.own().is_none() || known.contact.address().is_none());
        let members = informants.flat_map(|Known { report, .. }| {
            let others = report.cells.0.iter().flat_map(|cells| &cells.others);
            let peers = report.peers.iter().map(|(node, address)| (node, address));
            peers.chain(others.map(|(_, node, address)| (node, address)))
        });
        let is_known = |node: &NodeId| self.all().any(|directory| directory.nodes.contains_key(node));
        let missing = members.filter(|(node, _)| !is_known(node));
        missing.map(|(_, address)| address.clone()).collect()
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.stopping || self.own().is_some_and(|known| known.report.leaving)
    }

    /// Returns whether the clients have to be woken.
    pub(crate) fn review(&mut self) -> bool {
        let reviews = self.directories.values_mut().map(Directory::review);
        reviews.fold(false, |any, one| any | one)
    }

    /// Takes each cell's placement from its writer, or else the newest. Returns whether the map has changed.
    pub(crate) fn review_map(&mut self) -> bool {
        let placements = Vec::from_iter(self.all().filter_map(|directory| {
            let of = |known: &Known| Some((directory.writes(known), known.report.cells.0.as_ref()?.placement));
            let reported = directory.nodes.values().filter_map(of);
            reported.max_by_key(|(writes, placement)| (*writes, placement.version))
        }));
        if placements.is_empty() {
            return false;
        }
        let mut map = self.map.as_deref().cloned().unwrap_or_default();
        placements.into_iter().for_each(|(_, placement)| map.hear(placement));
        self.map.replace(Arc::new(map)) != self.map
    }

    pub(crate) fn serves(&mut self, cell: CellName, access: Access) -> bool {
        !self.paused && self.of(cell).serves(access)
    }

    pub(crate) fn all_pools(&self) -> Vec<Arc<NodePools>> {
        self.all().flat_map(Directory::all_pools).collect()
    }

    pub(crate) fn close_pools(&mut self, which: impl Fn(&PoolName) -> bool) {
        self.directories
            .values_mut()
            .for_each(|directory| directory.close_pools(&which));
    }

    /// Each node in a sentence, for a client that has waited in vain.
    pub(crate) fn describe(&self) -> String {
        let own = [
            (self.paused, "The endpoint is paused."),
            (self.stopping, "The endpoint stops."),
        ];
        let own = own.into_iter().filter(|(is, _)| *is).map(|(_, text)| text.to_owned());
        let unreachable = self
            .unreachable
            .iter()
            .map(|(address, why)| format!("{address}: {why}."));
        let nodes = self.all().flat_map(Directory::describe);
        Vec::from_iter(own.chain(nodes).chain(unreachable)).join(" ")
    }
}
