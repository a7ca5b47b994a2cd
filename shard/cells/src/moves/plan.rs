//! Plans moves, by asking the writers of the cells that would take part.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::CellName;
use synapse_shard_map::{Move, Placement, ShardSet};
use synapse_shard_tables::{ShardSize, Sizes};

use crate::error::Error;
use crate::homes;
use crate::messages::OfWriter;
use crate::moves::readiness::{Readiness, difference};
use crate::writers::{ASK_TIMEOUT, SCAN_TIMEOUT, Writers, in_cell};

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

/// Changes nothing. `None` if there is no such cell.
pub(crate) async fn plan(writers: &Writers, shards: ShardSet, target: CellName) -> Result<Option<Plan>, Error> {
    if !writers.names().contains(&target) {
        return Ok((target.is_main()).then(Plan::default));
    }
    if !writers.added().await?.contains(&target) {
        return Ok(Some(Plan::with_obstacle(Error::NotAdded(target).to_string())));
    }
    let (to, _) = in_cell(target, writers.status(target).await)?;
    let (mut plan, mut left, mut involved) = (Plan::default(), shards - to.serves, vec![to]);
    let agreed = writers.node.membership.state().unwrap_or_default();
    plan.obstacles.extend(homes::obstacle(&agreed, left, target));
    let mut silent = Vec::new();
    for source in writers.names().into_iter().filter(|cell| *cell != target) {
        match in_cell(source, writers.status(source).await) {
            Ok((from, _)) if from.serves & left != ShardSet::EMPTY => {
                plan.moves
                    .extend(cut(writers, from.serves & left, source, target).await?);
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
        plan.obstacles.extend(obstacles(writers, &involved).await?);
        plan.obstacles.extend(unfit_targets(writers, &plan.moves).await);
    }
    Ok(Some(plan))
}

/// Has the source's writer begin a move.
pub(crate) async fn begin(writers: &Writers, planned: &PlannedMove) -> Result<(), Error> {
    let order = OfWriter::Send(planned.shards.parse().map_err(Error::Move)?, planned.target);
    writers.ask_cell(planned.source, order, ASK_TIMEOUT).await
}

async fn cut(
    writers: &Writers,
    shards: ShardSet,
    source: CellName,
    target: CellName,
) -> Result<Vec<PlannedMove>, Error> {
    let sizes: Sizes = writers.ask_cell(source, OfWriter::Sizes, SCAN_TIMEOUT).await?;
    let sized = ShardSet::ALL
        .iter()
        .zip(&sizes.shards)
        .filter(|(shard, _)| shards.contains(*shard));
    let planned = |chunk: &[(_, &ShardSize)]| PlannedMove {
        source,
        target,
        shards: ShardSet::from_iter(chunk.iter().map(|(shard, _)| *shard)).to_string(),
        rows: chunk.iter().map(|(_, size)| size.rows).sum(),
        bytes: chunk.iter().map(|(_, size)| size.bytes).sum(),
    };
    Ok(Vec::from_iter(sized).chunks(Move::SHARDS_MAX).map(planned).collect())
}

/// A cell with another collation than `main` may give its shards away, and gets none. Nor does one that could not draw their ids.
pub(crate) async fn unfit_targets(writers: &Writers, moves: &[PlannedMove]) -> Vec<String> {
    let mut found = Vec::new();
    let targets = moves.iter().map(|planned| planned.target);
    for cell in BTreeSet::from_iter(targets.filter(|cell| !cell.is_main())) {
        let problems = writers.node.membership.unlike_main(cell).await.problems;
        found.extend(problems.iter().map(|problem| format!("in cell {cell}: {problem}")));
        let without_ids = without_ids(writers, cell).await;
        found.extend(without_ids.unwrap_or_else(|error| Some(error.to_string())));
    }
    found
}

async fn without_ids(writers: &Writers, cell: CellName) -> Result<Option<String>, Error> {
    const NOT_LENT: &str = "SELECT sequence::regclass::text, lends FROM synapse.numbered_shards, synapse.node \
        WHERE NOT synapse.is_shared_by_cells(sequence) ORDER BY 1 LIMIT 1";
    let agreed = writers.node.membership.state().unwrap_or_default();
    if agreed.writers_place(cell) < Some(agreed.places()) {
        return Ok(None);
    }
    let Some(row) = writers.node.rows(NOT_LENT, &[]).await?.pop() else {
        return Ok(None);
    };
    let hint = match row.try_get(1)? {
        true => "give it CACHE 1, NO CYCLE and a positive INCREMENT",
        false => "cells that version 0.2.0 has begun need ranges, so choose an earlier cell",
    };
    let sequence: &str = row.try_get(0)?;
    Ok(Some(format!(
        "cell {cell} has no range of sequence {sequence}, because it has joined beyond max-nodes; hint: {hint}"
    )))
}

/// The first of `cells` is the target.
pub(crate) async fn obstacles(writers: &Writers, cells: &[Placement]) -> Result<BTreeSet<String>, Error> {
    let (mut found, mut wanted) = (BTreeSet::new(), None);
    for &Placement { cell, moving, .. } in cells {
        let Readiness { definitions, obstacles } = writers.ask_cell(cell, OfWriter::Readiness, SCAN_TIMEOUT).await?;
        let (target, tables) = wanted.get_or_insert_with(|| (cell, definitions.clone()));
        found.extend(difference([(*target, tables), (cell, &definitions)]));
        found.extend(obstacles.iter().map(|obstacle| format!("in cell {cell}: {obstacle}")));
        found.extend(moving.map(|_| synapse_shard_map::Error::Busy(cell).to_string()));
    }
    Ok(found)
}
