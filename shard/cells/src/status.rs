//! What operators see of cells and their moves.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, NodeId};
use synapse_shard_map::{Placement, ShardSet};

use crate::rebalance::balance::Rebalancing;
use crate::usage::Usage;

/// All cells, as a node has heard of them in the last seconds.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Overview {
    /// This node's.
    pub cell: CellName,
    /// Those that have members.
    pub cells: Vec<Cell>,
    /// Null if `main` does not answer.
    pub rebalancing: Option<Rebalancing>,
    /// Whether the last restore point has failed. Only the writer of `main` knows.
    pub point_failed: bool,
}

impl Overview {
    /// A server's message may quote a row.
    pub fn drop_values(&mut self) {
        let progress = self.cells.iter_mut().map(|cell| &mut cell.progress);
        let of_moves = progress.flat_map(|Progress { failure, problem, .. }| [failure, problem]);
        let of_rebalancing = self.rebalancing.as_mut().map(|rebalancing| &mut rebalancing.failure);
        for text in of_moves.chain(of_rebalancing).flatten() {
            *text = "ask the node itself".to_owned();
        }
    }
}

/// A cell, as its writer sees it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Cell {
    /// Its name.
    pub name: CellName,
    /// Whether it follows the schema of `main`, and can have shards. Null if `main` does not answer.
    pub added: Option<bool>,
    /// Its members.
    pub nodes: Vec<NodeId>,
    /// The node that has answered.
    pub writer: Option<NodeId>,
    /// Why none has. Nothing more is known then.
    pub error: Option<String>,
    /// The shards that it serves, like `0-15,32`.
    pub shards: Option<String>,
    /// The move that it takes part in.
    pub moving: Option<Moving>,
    /// How far that has come.
    pub progress: Progress,
    /// Its size and load. The status has those of an earlier moment, or none.
    #[serde(default)]
    pub usage: Option<Usage>,
}

/// A move, in one of its two cells.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Moving {
    /// The cell that gives the shards.
    pub source: CellName,
    /// The cell that takes them.
    pub target: CellName,
    /// The shards.
    pub shards: String,
    /// `sending`, `closed` or `given` in the source. `receiving` or `discarding` in the target.
    pub stage: String,
}

/// What a writer knows of its present or last move. A new writer knows nothing of it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Progress {
    /// Whether it sends shards, or is about to.
    pub sends: bool,
    /// Its present step.
    pub doing: Option<String>,
    /// What holds that step up.
    pub waits_for: Option<String>,
    /// How much it has sent.
    pub bytes: u64,
    /// For how long the shards took no writes at the switch, in milliseconds.
    pub pause_ms: Option<u64>,
    /// Why it has stopped sending.
    pub failure: Option<String>,
    /// Whether that was a copy which differs from its source.
    pub differs: bool,
    /// Why it cannot end or undo the move yet.
    pub problem: Option<String>,
}

/// What a transaction in several cells has left in one of them.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct OpenPart {
    /// The number of its commit, as a text.
    pub id: String,
    /// The cell that has it.
    pub cell: CellName,
    /// The cell whose commit decides.
    pub decider: String,
    /// `prepared` on the server that has run it, or only `stored` after a failover.
    pub state: String,
    /// For how long it has been prepared.
    pub seconds: Option<f64>,
}

impl Cell {
    /// How many shards it serves, and how many it sends or gets. `None` if it has not answered.
    #[must_use]
    pub fn counts(&self) -> Option<(usize, usize)> {
        let count = |text: &str| text.parse().map_or(0, |shards: ShardSet| shards.count());
        Some((
            count(self.shards.as_ref()?),
            self.moving.as_ref().map_or(0, |moving| count(&moving.shards)),
        ))
    }
}

impl Moving {
    pub(crate) fn of(placement: &Placement) -> Option<Self> {
        placement.moving.map(|(ongoing, stage)| Moving {
            source: ongoing.id.source,
            target: ongoing.target,
            shards: ongoing.shards.to_string(),
            stage: stage.to_string(),
        })
    }
}
