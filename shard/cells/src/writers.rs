//! Asks the writer of a cell, which may be this node.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::de::DeserializeOwned;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_identity::CellName;
use synapse_shard_map::Placement;

use crate::error::Error;
use crate::messages::{OfWriter, Response};
use crate::node::Node;
use crate::requests::Chunks;
use crate::status::Progress;
use crate::writing::Writing;

pub(crate) const ASK_TIMEOUT: Duration = Duration::from_secs(10);
/// A sample reads 128 MB, and the catalogue may be large.
pub(crate) const SCAN_TIMEOUT: Duration = Duration::from_secs(600);

/// The writers of all cells, as this node reaches them.
#[derive(Debug)]
pub(crate) struct Writers {
    pub(crate) node: Arc<Node>,
    /// This node's present term as a writer.
    own: Mutex<Option<Arc<Writing>>>,
    pub(crate) chunks: Chunks,
}

impl Writers {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Writers {
            node,
            own: Mutex::default(),
            chunks: Chunks::default(),
        }
    }

    pub(crate) fn set_own(&self, writing: Option<Arc<Writing>>) {
        *self.own.lock().expect(UNPOISONED) = writing;
    }

    pub(crate) fn own(&self) -> Result<Arc<Writing>, Error> {
        let writing = self.own.lock().expect(UNPOISONED).clone();
        writing.ok_or(Error::NotWriting(self.node.shared.me.node))
    }

    /// Whether the cluster has ever had a second cell, or was restored from one that had.
    pub(crate) fn has_cells(&self) -> bool {
        self.knows_cells() || self.node.writer.cell.has_placement()
    }

    /// Whether the metadata log has had a second cell.
    pub(crate) fn knows_cells(&self) -> bool {
        let agreed = self.node.membership.state();
        agreed.is_some_and(|agreed| agreed.cells().nth(1).is_some())
    }

    /// The cells that have members. It is empty in a cluster that has never had a second one.
    pub(crate) fn names(&self) -> Vec<CellName> {
        let agreed = self.node.membership.state().filter(|_| self.has_cells());
        let cells = agreed.iter().flat_map(|agreed| agreed.cells());
        cells
            .filter(|(_, members)| members.count() > 0)
            .map(|(cell, _)| cell)
            .collect()
    }

    /// The cells that can have shards: `main`, and those that were added.
    pub(crate) async fn added(&self) -> Result<BTreeSet<CellName>, Error> {
        self.ask_cell(CellName::MAIN, OfWriter::Added(false), ASK_TIMEOUT).await
    }

    pub(crate) async fn status(&self, cell: CellName) -> Result<(Placement, Progress), Error> {
        self.ask(cell, OfWriter::Status, ASK_TIMEOUT).await
    }

    /// Asks a cell's writer, which may be this node.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        cell: CellName,
        question: OfWriter,
        patience: Duration,
    ) -> Result<T, Error> {
        if self.node.writer_of(cell)? != self.node.shared.me {
            return self.node.ask_writer(cell, question, patience).await;
        }
        let response = self.answer_as_writer(cell, question).await?;
        response.read().map_err(Error::Malformed)
    }

    /// The same, and an error names the cell.
    pub(crate) async fn ask_cell<T: DeserializeOwned>(
        &self,
        cell: CellName,
        question: OfWriter,
        patience: Duration,
    ) -> Result<T, Error> {
        in_cell(cell, self.ask(cell, question, patience).await)
    }

    pub(crate) async fn answer_as_writer(&self, asker: CellName, question: OfWriter) -> Result<Response, Error> {
        let writing = self.own()?;
        writing.tenure.during(writing.answer(self, asker, question)).await?
    }
}

pub(crate) fn in_cell<T>(cell: CellName, outcome: Result<T, Error>) -> Result<T, Error> {
    outcome.map_err(|error| Error::InCell(cell, Box::new(error)))
}
