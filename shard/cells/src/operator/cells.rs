//! What an operator asks about the cells that share the schema of `main`.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use synapse_engine_identity::CellName;
use synapse_engine_schema::{Diff, Snapshot};
use synapse_shard_map::ShardSet;
use synapse_shard_tables::Sizes;

use crate::adding::CellPlan;
use crate::audit::{AUDIT_TIMEOUT, Audit};
use crate::error::Error;
use crate::messages::OfWriter;
use crate::service::Moves;
use crate::status::{Cell, Moving, Progress};
use crate::usage::Usage;
use crate::writers::{ASK_TIMEOUT, SCAN_TIMEOUT};

/// A new cell gets all reference tables.
const ADD_TIMEOUT: Duration = Duration::from_secs(3_600);

impl Moves {
    /// Asks the writers of all cells.
    pub fn cells(&self) -> BoxFuture<'_, Vec<Cell>> {
        let cell = async |name| {
            let agreed = self.writers.node.membership.state().unwrap_or_default();
            let (status, writer) = (self.writers.status(name).await, self.writers.node.writer_of(name));
            let placement = status.as_ref().ok().map(|(placement, _)| *placement);
            Cell {
                name,
                added: None,
                nodes: agreed.members(name).origins().map(|member| member.node).collect(),
                writer: placement.and(writer.ok()).map(|writer| writer.node),
                error: status.as_ref().err().map(ToString::to_string),
                shards: placement.map(|placement| placement.serves.to_string()),
                moving: placement.as_ref().and_then(Moving::of),
                progress: status.map(|(_, progress)| progress).unwrap_or_default(),
                usage: None,
            }
        };
        let only = || Cell {
            name: CellName::MAIN,
            added: Some(true),
            nodes: self.writers.node.shared.nodes().into_iter().collect(),
            writer: self.writers.node.writer.status().and_then(|status| status.node),
            error: None,
            shards: Some(ShardSet::ALL.to_string()),
            moving: None,
            progress: Progress::default(),
            usage: None,
        };
        Box::pin(async move {
            if !self.writers.has_cells() {
                return vec![only()];
            }
            let (mut cells, added) = tokio::join!(
                join_all(self.writers.names().into_iter().map(cell)),
                self.writers.added()
            );
            for cell in &mut cells {
                cell.added = added.as_ref().ok().map(|added| added.contains(&cell.name));
            }
            cells
        })
    }

    /// The same with each cell's size and load.
    pub fn cells_with_usage(&self) -> BoxFuture<'_, Vec<Cell>> {
        let measure = async |cell: Cell| {
            let usage = match cell.error {
                None if self.has_cells() => self.writers.ask(cell.name, OfWriter::Usage, ASK_TIMEOUT).await.ok(),
                None => Usage::of(&self.writers.node).await.ok(),
                Some(_) => None,
            };
            Cell { usage, ..cell }
        };
        Box::pin(async move { join_all(self.cells().await.into_iter().map(measure)).await })
    }

    /// Gives each shard that another cell serves its cell and its size there.
    ///
    /// # Errors
    /// When such a cell does not answer.
    pub fn complete<'a>(&'a self, sizes: &'a mut Sizes) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let own = self.writers.node.shared.cell();
            for cell in self.writers.names().into_iter().filter(|cell| *cell != own) {
                if sizes.shards.iter().any(|size| size.cell.is_none()) {
                    let theirs: Sizes = self.writers.ask_cell(cell, OfWriter::Sizes, SCAN_TIMEOUT).await?;
                    sizes.sampled |= theirs.sampled;
                    for (ours, theirs) in sizes.shards.iter_mut().zip(theirs.shards) {
                        if theirs.cell.is_some() {
                            *ours = theirs;
                        }
                    }
                }
            }
            Ok(())
        })
    }

    /// Reads the writers of all cells. If they seem to differ, it holds changes of all cells up, and looks again.
    ///
    /// # Errors
    /// When a cell does not answer.
    pub fn audit(&self) -> BoxFuture<'_, Result<Audit, Error>> {
        Box::pin(self.writers.ask_cell(CellName::MAIN, OfWriter::Audit, AUDIT_TIMEOUT))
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
            let question = OfWriter::Add(cell, capacity, confirm);
            match self.writers.names().contains(&cell) {
                true => self.writers.ask(CellName::MAIN, question, ADD_TIMEOUT).await.map(Some),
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
            let (writers, question) = (&self.writers, OfWriter::Remove(cell, confirm));
            let agreed = writers.node.membership.state().filter(|_| writers.has_cells());
            match agreed.is_some_and(|agreed| agreed.cells().any(|(name, _)| name == cell)) {
                true => writers.ask(CellName::MAIN, question, SCAN_TIMEOUT).await.map(Some),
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
        let mut cells = if self.writers.has_cells() {
            self.writers.added().await?
        } else {
            BTreeSet::new()
        };
        if !cells.remove(&self.writers.node.shared.cell()) || cells.is_empty() {
            return Ok(());
        }
        let ours = Snapshot::take(&self.writers.node.shared, filter).await?;
        for cell in cells {
            let question = OfWriter::Compare(ours.clone(), filter.to_owned());
            diff.extend(self.writers.ask_cell(cell, question, SCAN_TIMEOUT).await?);
        }
        Ok(())
    }
}
