//! What a session waits for on the way to its cell: a map, a catalogue, the end of a switch.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use synapse_engine_identity::CellName;
use synapse_shard_classify::Freshness;
use synapse_shard_gate::NodeRequest;
use synapse_shard_relay::Problem;
use tokio::time::{Instant, timeout};

use crate::clients::Activity;
use crate::lock;
use crate::node_pools::Access;
use crate::pump::while_connected;
use crate::session::{Checkout, Over, Session};

impl Session {
    /// Comes before the relay looks at a statement.
    #[inline]
    pub(crate) fn follow_map(&mut self) {
        let version = self.endpoint.map_version.load(Ordering::Acquire);
        if std::mem::replace(&mut self.map_version, version) != version {
            let cells = lock(&self.endpoint.cells);
            self.any_cell = cells.any;
            if let Some(map) = cells.map.clone().filter(|_| self.cell.is_none()) {
                self.relay.follow_map(map);
            }
        }
    }

    /// `None` while no cell is known to take its transaction.
    pub(crate) fn next_cell(&mut self) -> Option<CellName> {
        self.follow_map();
        self.cell.or_else(|| self.relay.cell(self.any_cell))
    }

    pub(crate) async fn await_cell(&mut self, asked: Instant) -> Result<CellName, Problem> {
        self.is(Activity::Waiting(None), asked);
        let mut changed = self.endpoint.changed.subscribe();
        loop {
            if let Some(cell) = self.next_cell() {
                return Ok(cell);
            }
            let received = &self.endpoint.metrics.port(self.client.who.port).received;
            let change = while_connected(&mut self.socket, &mut self.relay, received, changed.changed());
            change.await?.expect("the endpoint has the sender");
        }
    }

    /// Notes the placement by which a connection was chosen. A node that only reads may lag behind it.
    pub(crate) fn note_route(&self, checkout: &mut Checkout) {
        let version = self.relay.placement_version(checkout.node_pools.cell);
        checkout.routed_by = version.filter(|_| checkout.access == Access::Write || self.relay.reads_on_writer());
    }

    pub(crate) async fn leave_cell(&mut self, checkout: Checkout) {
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
        self.endpoint.metrics.rerouted.add(1);
        if self.relay.is_misrouted() {
            let asked = node_pools.contact.ask(NodeRequest::Placement);
            let is_current = matches!(node_pools.gone.run_until_cancelled(asked).await, Some(Ok(_)));
            // Nothing says whether a retry will help, so there is only one.
            if !is_current {
                self.relay.forbid_repeat();
            }
            self.follow_map();
            self.relay
                .retry_route(node_pools.cell, routed_by.filter(|_| is_current));
        }
    }

    pub(crate) async fn await_catalog(&mut self) -> Result<(), Over> {
        let (endpoint, limit) = (Arc::clone(&self.endpoint), self.endpoint.config().wait_timeout);
        let is_current = endpoint.watch(|_| (endpoint.catalog.freshness() == Freshness::Current).then_some(()));
        timeout(limit, is_current).await.map_err(|_| {
            let what = format!("the endpoint has not learnt of a schema change within {limit:?}, so it cannot route");
            let hint = "End open migrations in cell main, and see that its nodes are up.";
            self.end(&Problem::new("57P03", what).hint(hint))
        })
    }
}
