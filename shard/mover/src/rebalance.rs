//! Gives the planner of `shard/map` the cells as they are.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use synapse_engine_identity::CellName;
use synapse_engine_local::error::Error;
use synapse_shard_map::{Layout, Planned, Shard, ShardSet, Usage};
use synapse_shard_tables::{ShardSize, Sizes};

use crate::Moves;
use crate::messages::OfWriter;
use crate::plan::{Plan, PlannedMove, SCAN_PATIENCE, in_cell};

type Served = BTreeMap<Shard, (CellName, ShardSize)>;

impl Moves {
    /// The moves after which the cells of `without` have no shard, and the others equal shares. It changes nothing. `Ok(Err)` has
    /// a name of `without` that is no cell.
    ///
    /// # Errors
    /// When a cell does not answer.
    pub fn rebalancing(&self, without: BTreeSet<CellName>) -> BoxFuture<'_, Result<Result<Plan, CellName>, Error>> {
        Box::pin(async move {
            let (names, mut placements, mut served) = (self.names(), Vec::new(), Served::new());
            if let Some(unknown) = without.iter().find(|it| !it.is_main() && !names.contains(it)) {
                return Ok(Err(*unknown));
            } else if names.is_empty() && without.is_empty() {
                return Ok(Ok(Plan::default()));
            }
            let added = if names.is_empty() {
                BTreeSet::new()
            } else {
                self.added().await?
            };
            for &cell in &added {
                let (placement, _) = in_cell(cell, self.status(cell).await)?;
                let sizes: Sizes = in_cell(cell, self.ask(cell, OfWriter::Sizes, SCAN_PATIENCE).await)?;
                let own = ShardSet::ALL
                    .iter()
                    .zip(sizes.shards)
                    .filter(|(it, _)| placement.serves.contains(*it));
                served.extend(own.map(|(shard, size)| (shard, (cell, size))));
                placements.push(placement);
            }
            let mut plan = Plan::default();
            match even(&served, added.into_iter().filter(|it| !without.contains(it)).collect()) {
                Ok(moves) => plan.moves = moves,
                Err(obstacle) => plan.obstacles.push(obstacle),
            }
            let takes_part = |cell| plan.moves.iter().any(|it| it.source == cell || it.target == cell);
            placements.retain(|it| it.moving.is_some() || takes_part(it.cell));
            plan.obstacles.extend(self.obstacles(&placements).await?);
            Ok(Ok(plan))
        })
    }
}

fn even(served: &Served, cells: Vec<CellName>) -> Result<Vec<PlannedMove>, String> {
    if cells.is_empty() {
        return Err("no cell would be left for the shards; hint: add the nodes of another cell first".to_owned());
    }
    // Files do not shrink when rows leave. By their bytes, a cell that has given shards would look as full as before.
    let usage = |size: &ShardSize| Usage {
        bytes: size.rows,
        transactions: 0,
    };
    let shards = Vec::from_iter(served.values().map(|(cell, size)| (*cell, usage(size))));
    let layout = Layout {
        shards: shards.try_into().map_err(|_| {
            let missing = ShardSet::ALL - served.keys().copied().collect();
            format!("no cell serves the shards {missing}; hint: synapsectl cell list")
        })?,
        capacities: cells.into_iter().map(|cell| (cell, 1)).collect(),
        pins: BTreeMap::new(),
    };
    let sized = |Planned { source, target, shards }| PlannedMove {
        source,
        target,
        shards: shards.to_string(),
        rows: shards.iter().map(|it| served[&it].1.rows).sum(),
        bytes: shards.iter().map(|it| served[&it].1.bytes).sum(),
    };
    Ok(layout
        .plan()
        .map_err(|error| error.to_string())?
        .into_iter()
        .map(sized)
        .collect())
}
