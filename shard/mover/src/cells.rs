//! What an operator asks about the cells that share the schema of `main`, through any node.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::CellName;
use synapse_engine_local::error::Error;
use synapse_engine_schema::{Diff, Snapshot};

use crate::Moves;
use crate::messages::OfWriter;
use crate::plan::{PATIENCE, SCAN_PATIENCE, in_cell};

/// A new cell gets all reference tables.
const ADD_PATIENCE: Duration = Duration::from_secs(3_600);

/// What it takes to add or to remove a cell.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CellPlan {
    /// What has to change first.
    pub obstacles: Vec<String>,
    /// Whether it is as was asked now.
    pub done: bool,
}

impl Moves {
    /// The cells that can have shards: `main`, and those that were added.
    pub(crate) async fn added(&self) -> Result<BTreeSet<CellName>, Error> {
        let added = self.ask(CellName::MAIN, OfWriter::Added(false), PATIENCE).await;
        in_cell(CellName::MAIN, added)
    }

    /// Has a cell follow the schema, the roles and the reference tables of `main`. `None` if it has no member.
    ///
    /// # Errors
    /// When one of the two does not answer.
    pub fn add_cell(
        &self,
        cell: CellName,
        capacity: Option<u16>,
        confirm: bool,
    ) -> BoxFuture<'_, Result<Option<CellPlan>, Error>> {
        Box::pin(async move {
            match self.names().contains(&cell) {
                true => self
                    .ask(CellName::MAIN, OfWriter::Add(cell, capacity, confirm), ADD_PATIENCE)
                    .await
                    .map(Some),
                false => Ok(None),
            }
        })
    }

    /// Ends that for a cell without shards. `None` if the cluster has never had it.
    ///
    /// # Errors
    /// When `main` does not answer.
    pub fn remove_cell(&self, cell: CellName, confirm: bool) -> BoxFuture<'_, Result<Option<CellPlan>, Error>> {
        Box::pin(async move {
            let agreed = self.node.membership.state().filter(|_| self.has_cells());
            match agreed.is_some_and(|it| it.cells().any(|(name, _)| name == cell)) {
                true => self
                    .ask(CellName::MAIN, OfWriter::Remove(cell, confirm), SCAN_PATIENCE)
                    .await
                    .map(Some),
                false => Ok(None),
            }
        })
    }

    /// Adds where this node differs from the writers of the cells that have to be equal to it.
    pub fn compare_cells<'a>(&'a self, diff: &'a mut Diff, filter: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Err(error) = self.compare_with_writers(diff, filter).await {
                diff.unanswered.push(error.to_string());
                diff.equal = false;
            }
        })
    }

    async fn compare_with_writers(&self, diff: &mut Diff, filter: &str) -> Result<(), Error> {
        let mut cells = if self.has_cells() {
            self.added().await?
        } else {
            BTreeSet::new()
        };
        if !cells.remove(&self.node.shared.cell()) || cells.is_empty() {
            return Ok(());
        }
        let ours = Snapshot::take(&self.node.shared, filter).await?;
        for cell in cells {
            let question = OfWriter::Compare(ours.clone(), filter.to_owned());
            diff.extend(in_cell(cell, self.ask(cell, question, SCAN_PATIENCE).await)?);
        }
        Ok(())
    }
}
