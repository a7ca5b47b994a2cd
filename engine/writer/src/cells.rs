//! What endpoints are told of cells, and what is expected of them.
//!
//! An endpoint that does not route would take one cell for all. So a new one gets no gate before it has said that it routes, and
//! a move waits for those that had theirs before.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_identity::CellName;
use synapse_shard_control::{CellsReport, Report};
use synapse_shard_map::{Move, MoveId, Placement, Shard, ShardSet, Stage, Version};
use tokio_postgres::Client;

use crate::error::Error;
use crate::local::Local;

/// A database that version 0.1.0 has set up lacks it.
const IS_INSTALLED: &str = "SELECT WHERE to_regclass('synapse.present_placement') IS NOT NULL";
const READ: &str =
    "SELECT cell, version, serves::text, moving::text, stage, source, after, target FROM synapse.present_placement";
const UNROUTED: &str = "it serves only endpoints that route to several cells, which version 0.1.0 does not";

#[derive(Debug, Default)]
struct State {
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
        name.map_err(Error::CellName)
    };
    let version = |at| Ok::<_, Error>(Version(row.try_get::<_, i64>(at)?.cast_unsigned()));
    let stage: Option<&str> = row.try_get(4)?;
    let moving = match stage.and_then(|name| name.parse::<Stage>().ok()) {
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

/// This cell's placement, and the endpoints that route by it.
#[derive(Debug)]
pub struct CellView {
    local: Arc<Local>,
    state: Mutex<State>,
}

impl CellView {
    pub(crate) fn new(local: &Arc<Local>) -> Self {
        CellView {
            local: Arc::clone(local),
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect(UNPOISONED)
    }

    /// Tells the endpoints of a placement that this node has committed.
    pub fn note_placement(&self, placement: Placement) {
        self.replace_placement(None, placement);
    }

    pub(crate) fn note_load(&self, counts: &[u64]) {
        let load = &mut self.state().load;
        load.resize(Shard::COUNT, 0);
        for (sum, count) in load.iter_mut().zip(counts) {
            *sum = sum.saturating_add(*count);
        }
    }

    /// The transactions of each shard since the last call. It is empty if there were none.
    #[must_use]
    pub fn take_load(&self) -> Vec<u64> {
        std::mem::take(&mut self.state().load)
    }

    /// Whether an endpoint can use this node without a route.
    #[must_use]
    pub fn serves_without_routes(&self) -> bool {
        let state = self.state();
        let mut endpoints = state.endpoints.iter().filter_map(Weak::upgrade);
        endpoints.any(|endpoint| endpoint.has_had_gates.load(SeqCst) && !endpoint.routes.load(SeqCst))
    }

    fn replace_placement(&self, read_after: Option<u64>, placement: Placement) {
        let mut state = self.state();
        if read_after.is_none_or(|changes| changes == state.changes)
            && state.placement.replace(placement) != Some(placement)
        {
            state.changes += 1;
            self.local.gates.announce();
        }
    }

    pub(crate) async fn look_at_placement(&self, session: &Client) -> Result<(), Error> {
        let (is_known, changes) = {
            let state = self.state();
            (state.placement.is_some(), state.changes)
        };
        if is_known || !session.query_typed(IS_INSTALLED, &[]).await?.is_empty() {
            self.replace_placement(Some(changes), read_placement(session).await?);
        }
        Ok(())
    }

    /// Whether the metadata log has had a second cell.
    pub(crate) fn knows_other_cells(&self) -> bool {
        let agreed = self.local.membership.state();
        !self.local.shared.cell().is_main() || agreed.is_some_and(|agreed| agreed.cells().nth(1).is_some())
    }

    /// Whether shards have ever moved in this node's cell.
    pub fn has_placement(&self) -> bool {
        self.state()
            .placement
            .is_some_and(|placement| placement.version != Version(0))
    }

    pub(crate) fn report(&self) -> Option<CellsReport> {
        let placement = self.state().placement?;
        if placement.version == Version(0) && !self.knows_other_cells() {
            return None;
        }
        let agreed = self.local.membership.state();
        let addresses = self.local.shared.other_cells.borrow().clone();
        let of_cell = |(node, address)| Some((agreed.as_ref()?.cell_of(node)?, node, address));
        let others = addresses.into_iter().filter_map(of_cell).collect();
        Some(CellsReport { placement, others })
    }

    pub(crate) fn new_listener(&self) -> Arc<Listener> {
        let (listener, endpoints) = (Arc::default(), &mut self.state().endpoints);
        endpoints.retain(|endpoint| endpoint.strong_count() > 0);
        endpoints.push(Arc::downgrade(&listener));
        listener
    }
}
