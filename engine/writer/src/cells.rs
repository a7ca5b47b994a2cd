//! What endpoints are told of cells, and what is expected of them.
//!
//! An endpoint that does not route would take one cell for all. So a new one gets no gate before it has said that it routes, and
//! a move waits for those that had theirs before.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Weak};

use synapse_engine_failover::Server;
use synapse_engine_identity::CellName;
use synapse_engine_local::error::Error;
use synapse_shard_gate::{CellsReport, Report};
use synapse_shard_map::{Move, MoveId, Placement, Shard, ShardSet, Stage, Version};
use tokio_postgres::Client;

use crate::Writer;

/// A database that version 0.1.0 has set up lacks it.
const IS_INSTALLED: &str = "SELECT WHERE to_regclass('synapse.present_placement') IS NOT NULL";
const READ: &str =
    "SELECT cell, version, serves::text, moving::text, stage, source, after, target FROM synapse.present_placement";
const UNROUTED: &str = "it serves only endpoints that route to several cells, which version 0.1.0 does not";

#[derive(Debug, Default)]
pub(crate) struct Cells {
    /// `None` until it was read.
    placement: Option<Placement>,
    /// Counts its changes. A read that one of them has overtaken is dropped.
    changes: u64,
    endpoints: Vec<Weak<Listener>>,
    /// The transactions of each shard that endpoints have reported.
    load: Vec<u64>,
}

/// What is known of the endpoint behind one control connection.
#[derive(Debug, Default)]
pub(crate) struct Listener {
    routes: AtomicBool,
    has_had_gates: AtomicBool,
}

impl Listener {
    pub(crate) fn begins_to_route(&self) {
        self.routes.store(true, SeqCst);
    }

    /// A report as this endpoint may have it.
    pub(crate) fn admit(&self, report: &mut Report) {
        if report.cells.0.is_none() {
            let has_gates = report.general.or(report.writer).is_some();
            self.has_had_gates.fetch_or(has_gates, SeqCst);
        } else if !self.routes.load(SeqCst) && !self.has_had_gates.load(SeqCst) {
            (report.writer, report.general, report.unfit) = (None, None, Some(UNROUTED.to_owned()));
        }
    }
}

/// The row of `synapse.placement`.
///
/// # Errors
/// When the server cannot be read.
pub async fn read_placement(session: &Client) -> Result<Placement, Error> {
    let row = session.query_typed_one(READ, &[]).await?;
    let cell = |at| {
        let name = row.try_get::<_, &str>(at)?.parse::<CellName>();
        name.map_err(|error| Error::TryAgain(error.to_string()))
    };
    let version = |at| Ok::<_, Error>(Version(row.try_get::<_, i64>(at)?.cast_unsigned()));
    let moving = match row.try_get::<_, Option<&str>>(4)?.and_then(Stage::named) {
        None => None,
        Some(stage) => {
            let (source, after, target) = (cell(5)?, version(6)?, cell(7)?);
            let (id, shards) = (MoveId { source, after }, ShardSet::of_bits(row.try_get(3)?));
            Some((Move { id, target, shards }, stage))
        }
    };
    Ok(Placement {
        cell: cell(0)?,
        version: version(1)?,
        serves: ShardSet::of_bits(row.try_get(2)?),
        moving,
    })
}

impl Writer {
    /// Tells the endpoints of a placement that this node has committed.
    pub fn note_placement(&self, placement: Placement) {
        self.replace_placement(None, placement);
    }

    pub(crate) fn note_load(&self, counts: &[u64]) {
        let load = &mut self.state().cells.load;
        load.resize(Shard::COUNT, 0);
        load.iter_mut()
            .zip(counts)
            .for_each(|(sum, it)| *sum = sum.saturating_add(*it));
    }

    /// The transactions of each shard since the last call. It is empty if there were none.
    #[must_use]
    pub fn take_load(&self) -> Vec<u64> {
        std::mem::take(&mut self.state().cells.load)
    }

    /// Whether an endpoint can use this node without a route.
    #[must_use]
    pub fn serves_without_routes(&self) -> bool {
        let state = self.state();
        let mut endpoints = state.cells.endpoints.iter().filter_map(Weak::upgrade);
        endpoints.any(|it| it.has_had_gates.load(SeqCst) && !it.routes.load(SeqCst))
    }

    fn replace_placement(&self, read_after: Option<u64>, placement: Placement) {
        let mut state = self.state();
        let cells = &mut state.cells;
        if read_after.is_none_or(|it| it == cells.changes) && cells.placement.replace(placement) != Some(placement) {
            cells.changes += 1;
            self.announce();
        }
    }

    pub(crate) async fn look_at_placement(&self, session: &Client) -> Result<(), Error> {
        let (is_known, changes) = {
            let cells = &self.state().cells;
            (cells.placement.is_some(), cells.changes)
        };
        if is_known || !session.query_typed(IS_INSTALLED, &[]).await?.is_empty() {
            self.replace_placement(Some(changes), read_placement(session).await?);
        }
        Ok(())
    }

    /// Whether the metadata log has had a second cell.
    pub(crate) fn knows_other_cells(&self) -> bool {
        let agreed = self.membership.state();
        !self.shared.cell().is_main() || agreed.is_some_and(|it| it.cells().nth(1).is_some())
    }

    /// Whether shards have ever moved in this node's cell.
    pub fn has_placement(&self) -> bool {
        self.state().cells.placement.is_some_and(|it| it.version != Version(0))
    }

    pub(crate) fn cells_report(&self) -> Option<CellsReport> {
        let placement = self.state().cells.placement?;
        if placement.version == Version(0) && !self.knows_other_cells() {
            return None;
        }
        let (agreed, addresses) = (self.membership.state(), self.shared.other_cells.borrow().clone());
        let of_cell = |(node, address)| Some((agreed.as_ref()?.cell_of(node)?, node, address));
        let others = addresses.into_iter().filter_map(of_cell).collect();
        Some(CellsReport { placement, others })
    }

    pub(crate) fn new_listener(&self) -> Arc<Listener> {
        let (listener, endpoints) = (Arc::default(), &mut self.state().cells.endpoints);
        endpoints.retain(|it| it.strong_count() > 0);
        endpoints.push(Arc::downgrade(&listener));
        listener
    }
}
