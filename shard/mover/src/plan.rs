//! What an operator asks of all cells, through any node.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::CellName;
use synapse_engine_local::error::Error;
use synapse_shard_map::{Move, Placement, ShardSet};
use synapse_shard_span::{Decision, Id};
use synapse_shard_tables::Sizes;

use crate::messages::OfWriter;
use crate::status::{Cell, Moving, OpenPart, Progress};
use crate::tables::{Readiness, difference};
use crate::{Moves, failure};

pub(crate) const PATIENCE: Duration = Duration::from_secs(10);
/// A sample reads 128 MB, and the catalogue may be large.
pub(crate) const SCAN_PATIENCE: Duration = Duration::from_secs(600);

/// The moves that would bring shards into a cell, or even the cells.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Plan2")]
pub struct Plan {
    /// In their order. It is empty if the shards are where they belong.
    pub moves: Vec<PlannedMove>,
    /// What has to change first.
    pub obstacles: Vec<String>,
    /// Whether it has begun. Of a move by hand only the first part has: each further one needs another request.
    pub begun: bool,
}

/// Up to 64 shards of one cell.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PlannedMove {
    /// The cell that has them.
    pub source: CellName,
    /// The cell that gets them.
    pub target: CellName,
    /// The shards, like `0-15,32`.
    pub shards: String,
    /// Their rows, perhaps from a sample.
    pub rows: u64,
    /// Their size with indexes.
    pub bytes: u64,
}

impl Plan {
    pub(crate) fn with_obstacle(obstacle: String) -> Self {
        Plan {
            obstacles: vec![obstacle],
            ..Plan::default()
        }
    }
}

impl Moves {
    /// The cells that have members. It is empty in a cluster that has never had a second one.
    #[must_use]
    pub fn names(&self) -> Vec<CellName> {
        let agreed = self.node.membership.state().filter(|_| self.has_cells());
        let cells = agreed.iter().flat_map(|agreed| agreed.cells());
        cells
            .filter(|(_, members)| members.count() > 0)
            .map(|(cell, _)| cell)
            .collect()
    }

    pub(crate) async fn status(&self, cell: CellName) -> Result<(Placement, Progress), Error> {
        self.ask(cell, OfWriter::Status, PATIENCE).await
    }

    /// Asks the writers of all cells.
    pub fn cells(&self) -> BoxFuture<'_, Vec<Cell>> {
        let cell = async |name| {
            let agreed = self.node.membership.state().unwrap_or_default();
            let (status, writer) = (self.status(name).await, self.node.writer_of(name));
            let placement = status.as_ref().ok().map(|(placement, _)| *placement);
            Cell {
                name,
                added: None,
                nodes: agreed.members(name).origins().map(|it| it.node).collect(),
                writer: placement.and(writer.ok()).map(|it| it.node),
                error: status.as_ref().err().map(ToString::to_string),
                shards: placement.map(|it| it.serves.to_string()),
                moving: placement.as_ref().and_then(Moving::of),
                progress: status.map(|(_, progress)| progress).unwrap_or_default(),
            }
        };
        let only = || Cell {
            name: CellName::MAIN,
            added: Some(true),
            nodes: self.node.shared.nodes().into_iter().collect(),
            writer: self.node.writer.status().and_then(|it| it.node),
            error: None,
            shards: Some(ShardSet::ALL.to_string()),
            moving: None,
            progress: Progress::default(),
        };
        Box::pin(async move {
            if !self.has_cells() {
                return vec![only()];
            }
            let (mut cells, added) = tokio::join!(join_all(self.names().into_iter().map(cell)), self.added());
            for it in &mut cells {
                it.added = added.as_ref().ok().map(|added| added.contains(&it.name));
            }
            cells
        })
    }

    /// Gives each shard that another cell serves its cell and its size there.
    ///
    /// # Errors
    /// When such a cell does not answer.
    pub fn complete<'a>(&'a self, sizes: &'a mut Sizes) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            for cell in self.names().into_iter().filter(|it| *it != self.node.shared.cell()) {
                if sizes.shards.iter().any(|it| it.cell.is_none()) {
                    let theirs: Sizes = in_cell(cell, self.ask(cell, OfWriter::Sizes, SCAN_PATIENCE).await)?;
                    sizes.sampled |= theirs.sampled;
                    let pairs = sizes.shards.iter_mut().zip(theirs.shards);
                    pairs
                        .filter(|(_, it)| it.cell.is_some())
                        .for_each(|(ours, it)| *ours = it);
                }
            }
            Ok(())
        })
    }

    /// Changes nothing. `None` if there is no such cell.
    ///
    /// # Errors
    /// When a cell that takes part does not answer.
    pub fn plan(&self, shards: ShardSet, target: CellName) -> BoxFuture<'_, Result<Option<Plan>, Error>> {
        Box::pin(async move {
            if !self.names().contains(&target) {
                return Ok((target.is_main()).then(Plan::default));
            }
            if !self.added().await?.contains(&target) {
                return Ok(Some(Plan::with_obstacle(not_added(target))));
            }
            let (to, _) = in_cell(target, self.status(target).await)?;
            let (mut plan, mut left, mut involved) = (Plan::default(), shards - to.serves, vec![to]);
            let mut silent = Vec::new();
            for source in self.names().into_iter().filter(|it| *it != target) {
                match in_cell(source, self.status(source).await) {
                    Ok((from, _)) if from.serves & left != ShardSet::EMPTY => {
                        plan.moves.extend(self.cut(from.serves & left, source, target).await?);
                        left = left - from.serves;
                        involved.push(from);
                    }
                    Ok(_) => {}
                    Err(error) => silent.push(error),
                }
            }
            if left != ShardSet::EMPTY {
                silent.into_iter().next().map_or(Ok(()), Err)?;
                plan.obstacles
                    .push(format!("no cell serves the shards {left}; hint: synapsectl cell list"));
            }
            if !plan.moves.is_empty() {
                plan.obstacles.extend(self.obstacles(&involved).await?);
                plan.obstacles.extend(self.other_locales(&plan.moves).await);
            }
            Ok(Some(plan))
        })
    }

    /// Has the source's writer begin a move. It goes on without the caller.
    ///
    /// # Errors
    /// When that writer has another move, or does not answer.
    pub fn begin<'a>(&'a self, it: &'a PlannedMove) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let order = OfWriter::Send(it.shards.parse().map_err(failure)?, it.target);
            in_cell(it.source, self.ask(it.source, order, PATIENCE).await)
        })
    }

    /// Has all cells stop sending, and returns those that were. A move whose shards were given goes on.
    ///
    /// # Errors
    /// When a cell does not answer. The others were told all the same.
    pub fn cancel(&self) -> BoxFuture<'_, Result<Vec<CellName>, Error>> {
        let cancel = async |cell| {
            let was_sending: bool = in_cell(cell, self.ask(cell, OfWriter::Cancel, PATIENCE).await)?;
            Ok(was_sending.then_some(cell))
        };
        Box::pin(async move {
            let answers = join_all(self.names().into_iter().map(cancel)).await;
            answers.into_iter().filter_map(Result::transpose).collect()
        })
    }

    /// The parts that have not ended, in the cells whose writers answer.
    pub fn open_parts(&self) -> BoxFuture<'_, Vec<OpenPart>> {
        let of = async |cell| self.ask::<Vec<OpenPart>>(cell, OfWriter::OpenParts, PATIENCE).await;
        Box::pin(async move {
            let answers = join_all(self.names().into_iter().map(of)).await;
            answers.into_iter().flatten().flatten().collect()
        })
    }

    /// Ends all parts of a commit in the place of their decider. Returns them.
    ///
    /// # Errors
    /// When the decider answers, because it then decides itself.
    pub fn settle(&self, id: Id, decision: Decision) -> BoxFuture<'_, Result<Vec<OpenPart>, Error>> {
        Box::pin(async move {
            let mut parts = self.open_parts().await;
            parts.retain(|it| it.id == id.0.to_string());
            for part in &parts {
                if let Ok(decider) = part.decider.parse()
                    && self.status(decider).await.is_ok()
                {
                    return Err(failure(format!(
                        "cell {decider} has a writer, and decides this transaction itself"
                    )));
                }
                let settled = self.ask::<bool>(part.cell, OfWriter::Settle(id, decision), SCAN_PATIENCE);
                in_cell(part.cell, settled.await)?;
            }
            Ok(parts)
        })
    }

    async fn cut(&self, shards: ShardSet, source: CellName, target: CellName) -> Result<Vec<PlannedMove>, Error> {
        let sizes: Sizes = in_cell(source, self.ask(source, OfWriter::Sizes, SCAN_PATIENCE).await)?;
        let sized = ShardSet::ALL
            .iter()
            .zip(&sizes.shards)
            .filter(|(shard, _)| shards.contains(*shard));
        let planned = |part: &[(_, &synapse_shard_tables::ShardSize)]| PlannedMove {
            source,
            target,
            shards: ShardSet::from_iter(part.iter().map(|(shard, _)| *shard)).to_string(),
            rows: part.iter().map(|(_, it)| it.rows).sum(),
            bytes: part.iter().map(|(_, it)| it.bytes).sum(),
        };
        Ok(Vec::from_iter(sized).chunks(Move::SHARDS_MAX).map(planned).collect())
    }

    /// A cell with another collation than `main` may give its shards away, and gets none.
    pub(crate) async fn other_locales(&self, moves: &[PlannedMove]) -> Vec<String> {
        let mut found = Vec::new();
        for cell in BTreeSet::from_iter(moves.iter().map(|it| it.target).filter(|it| !it.is_main())) {
            let problems = self.node.membership.unlike_main(cell).await.problems;
            found.extend(problems.iter().map(|it| format!("in cell {cell}: {it}")));
        }
        found
    }

    /// The first of `cells` is the target.
    pub(crate) async fn obstacles(&self, cells: &[Placement]) -> Result<BTreeSet<String>, Error> {
        let (mut found, mut wanted) = (BTreeSet::new(), None);
        for &Placement { cell, moving, .. } in cells {
            let Readiness { definitions, obstacles } =
                in_cell(cell, self.ask(cell, OfWriter::Readiness, SCAN_PATIENCE).await)?;
            let (target, tables) = wanted.get_or_insert_with(|| (cell, definitions.clone()));
            found.extend(difference([(*target, tables), (cell, &definitions)]));
            found.extend(obstacles.iter().map(|it| format!("in cell {cell}: {it}")));
            found.extend(moving.map(|_| synapse_shard_map::Error::Busy(cell).to_string()));
        }
        Ok(found)
    }
}

pub(crate) fn in_cell<T>(cell: CellName, outcome: Result<T, Error>) -> Result<T, Error> {
    outcome.map_err(|error| failure(format!("in cell {cell}: {error}")))
}

pub(crate) fn not_added(cell: CellName) -> String {
    format!("cell {cell} does not follow the schema of main; hint: synapsectl cell add {cell}")
}
