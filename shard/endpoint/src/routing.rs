//! A session's copy of the shard map, and the cell of its next transaction.

use std::sync::atomic::Ordering;

use synapse_engine_identity::CellName;
use synapse_shard_classify::Freshness;
use synapse_shard_control::NodeRequest;
use synapse_shard_coordinator::Dispatcher;
use synapse_shard_relay::{Problem, Relay};
use tokio::time::{Instant, timeout};

use crate::node_pools::Access;
use crate::session::Checkout;
use crate::{Endpoint, lock};

pub(crate) struct Routing {
    pub(crate) dispatcher: Dispatcher,
    /// The cell that the client has asked for. Its session then routes nothing.
    chosen: Option<CellName>,
    /// Where transactions begin that need no certain cell.
    pub(crate) any_cell: CellName,
    /// Where those begin whose first statement has the same answer in each cell.
    pub(crate) near_cell: Option<CellName>,
    /// The version of the shard map that the session routes with.
    map_version: u64,
}

impl Routing {
    pub(crate) fn new(chosen: Option<CellName>) -> Self {
        Routing {
            dispatcher: Dispatcher::default(),
            chosen,
            any_cell: CellName::MAIN,
            near_cell: None,
            map_version: 0,
        }
    }

    /// Comes before the dispatcher looks at a statement.
    #[inline]
    pub(crate) fn follow_map(&mut self, endpoint: &Endpoint, relay: &mut Relay) {
        let version = endpoint.map_version.load(Ordering::Acquire);
        if std::mem::replace(&mut self.map_version, version) != version {
            let cells = lock(&endpoint.cells);
            (self.any_cell, self.near_cell) = (cells.any, cells.near);
            if let Some(map) = cells.map.clone().filter(|_| self.chosen.is_none()) {
                self.dispatcher.follow_map(relay, map);
                self.dispatcher.prefer(cells.near);
                self.dispatcher.share(&endpoint.guesses);
            }
        }
    }

    /// `None` while no cell is known to take the session's transaction.
    pub(crate) fn next_cell(&mut self, endpoint: &Endpoint, relay: &mut Relay) -> Option<CellName> {
        self.follow_map(endpoint, relay);
        self.chosen.or_else(|| self.dispatcher.cell(relay, self.any_cell))
    }

    /// Notes the placement by which a connection was chosen. A node that only reads may lag behind it.
    pub(crate) fn note_route(&self, relay: &Relay, checkout: &mut Checkout) {
        let version = self.dispatcher.placement_version(checkout.node_pools.cell);
        checkout.routed_by = version.filter(|_| checkout.access == Access::Write || relay.transaction.reads_on_writer);
    }

    /// The transaction begins again in another cell. If this one has refused the route, it is asked for its placement first.
    pub(crate) async fn leave_cell(&mut self, endpoint: &Endpoint, relay: &mut Relay, checkout: Checkout) {
        let Checkout {
            server,
            permit,
            node_pools,
            routed_by,
            ..
        } = checkout;
        match server.backend.is_pinned() {
            true => drop((server, permit)),
            false => permit.give_back(server, Instant::now()),
        }
        endpoint.metrics.rerouted.add(1);
        if self.dispatcher.is_misrouted(relay) {
            let is_current = node_pools.ask(NodeRequest::Placement).await.is_some();
            // Nothing says whether a retry will help, so there is only one.
            if !is_current {
                relay.forbid_repeat();
            }
            self.follow_map(endpoint, relay);
            self.dispatcher
                .retry_route(node_pools.cell, routed_by.filter(|_| is_current));
        }
    }
}

/// Waits until the endpoint can route by its catalogue again.
pub(crate) async fn await_catalog(endpoint: &Endpoint) -> Result<(), Problem> {
    let limit = endpoint.config().wait_timeout;
    let is_current = endpoint.watch(|_| (endpoint.catalog.freshness() == Freshness::Current).then_some(()));
    timeout(limit, is_current).await.map_err(|_| {
        let what = format!("the endpoint has not learnt of a schema change within {limit:?}, so it cannot route");
        Problem::new("57P03", what).hint("End open migrations in cell main, and see that its nodes are up.")
    })
}
