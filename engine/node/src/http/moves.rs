//! Cells, and the moves of shards between them.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, NodeId, Region};
use synapse_shard_cells::{
    Audit, BalanceChange, Cell, CellPlan, Home, Moves, OpenPart, Plan, Rebalancing, RestorePoint, Waits,
};
use synapse_shard_twophase::{Decision, Id};

use super::failure::Failure;
use crate::daemon::Daemon;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "MoveRequest2")]
pub(crate) struct MoveRequest {
    /// Like `0-15,32`.
    shards: String,
    to: CellName,
    /// Without it, or with an obstacle, nothing changes.
    #[serde(default)]
    confirm: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RebalanceRequest {
    #[serde(default)]
    change: BalanceChange,
    /// Without it, or with an obstacle, nothing changes.
    #[serde(default)]
    confirm: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct HomeRequest {
    /// Like `0-15,32`.
    shards: String,
    /// Null takes their home away. It cannot be left out.
    #[serde(deserialize_with = "Option::deserialize")]
    region: Option<Region>,
    /// Without it, or with an obstacle, nothing changes.
    #[serde(default)]
    confirm: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PauseRequest {
    paused: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PointRequest {
    /// Up to 63 letters, digits, `_`, `-` and `.`. It begins with a letter.
    name: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CancelRequest {}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Cancelled {
    /// The cells that were sending shards.
    cells: Vec<CellName>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SettleRequest {
    /// The number of the commit, as a text.
    id: String,
    /// Otherwise its parts are rolled back.
    commit: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "AddRequest2")]
pub(crate) struct AddRequest {
    cell: CellName,
    /// Its relative size; 100 by default.
    capacity: Option<u16>,
    /// Without it, or with an obstacle, nothing changes.
    #[serde(default)]
    confirm: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "RemoveRequest2")]
pub(crate) struct RemoveRequest {
    cell: CellName,
    /// Without it, or with an obstacle, nothing changes.
    #[serde(default)]
    confirm: bool,
}

pub(crate) async fn add(daemon: Arc<Daemon>, request: AddRequest) -> Result<Json<CellPlan>, Failure> {
    let AddRequest {
        cell,
        capacity,
        confirm,
    } = request;
    know(&daemon, &[cell]).await?;
    let plan = daemon.moves.add_cell(cell, capacity, confirm).await;
    let plan = plan.map_err(Failure::unreachable)?;
    let no_node = || no_cell(cell).hint(&format!("first start nodes with [node] cell = \"{cell}\""));
    plan.map(Json).ok_or_else(no_node)
}

pub(crate) async fn remove(
    daemon: Arc<Daemon>,
    RemoveRequest { cell, confirm }: RemoveRequest,
) -> Result<Json<CellPlan>, Failure> {
    if cell.is_main() {
        return Err(Failure::refused("main has the unsharded tables, so it stays")
            .hint("`synapsectl cell drain main` takes its shards"));
    }
    know(&daemon, &[cell]).await?;
    let plan = daemon.moves.remove_cell(cell, confirm).await;
    let plan = plan.map_err(Failure::unreachable)?;
    plan.map(Json).ok_or_else(|| no_cell(cell))
}

pub(crate) async fn parts(daemon: Arc<Daemon>) -> Json<Vec<OpenPart>> {
    Json(daemon.moves.open_branches().await)
}

pub(crate) async fn waits(daemon: Arc<Daemon>) -> Json<Waits> {
    Json(daemon.moves.waits().await)
}

pub(crate) async fn settle(
    daemon: Arc<Daemon>,
    SettleRequest { id, commit }: SettleRequest,
) -> Result<Json<Vec<OpenPart>>, Failure> {
    let decision = if commit { Decision::Committed } else { Decision::Aborted };
    let unknown =
        || Failure::unknown(format!("no cell has an open part of {id:?}")).hint("`synapsectl cell settle` lists them");
    let settled = daemon.moves.settle(Id(id.parse().map_err(|_| unknown())?), decision);
    let parts = settled.await.map_err(Failure::refused)?;
    Some(Json(parts)).filter(|it| !it.is_empty()).ok_or_else(unknown)
}

pub(crate) async fn cells(daemon: Arc<Daemon>) -> Json<Vec<Cell>> {
    Json(daemon.moves.cells_with_usage().await)
}

pub(crate) async fn begin(daemon: Arc<Daemon>, request: MoveRequest) -> Result<Json<Plan>, Failure> {
    let (moves, to) = (&daemon.moves, request.to);
    let shards: synapse_shard_map::ShardSet = request.shards.parse().map_err(Failure::usage)?;
    know(&daemon, &[to]).await?;
    let plan = moves.plan(shards, to).await.map_err(Failure::unreachable)?;
    let mut plan = plan.ok_or_else(|| no_cell(to))?;
    if let Some(first) = plan
        .moves
        .first()
        .filter(|_| request.confirm && plan.obstacles.is_empty())
    {
        moves.begin(first).await.map_err(Failure::refused)?;
        plan.begun = true;
    }
    Ok(Json(plan))
}

/// A daemon that has just started may not have heard of a cell yet. So it asks a majority before it says that there is none.
async fn know(daemon: &Daemon, cells: &[CellName]) -> Result<(), Failure> {
    let names = daemon.moves.names();
    if !names.is_empty() && cells.iter().all(|it| names.contains(it)) {
        return Ok(());
    }
    daemon.membership.catch_up().await.map_err(|error| {
        Failure::unreachable(format!("this node does not know the cells yet: {error}"))
            .hint("try again, or ask another node")
    })
}

fn no_cell(name: CellName) -> Failure {
    Failure::unknown(format!("there is no cell {name}")).hint("`synapsectl cell list` names the cells")
}

pub(crate) async fn rebalance(daemon: Arc<Daemon>, request: RebalanceRequest) -> Result<Json<Plan>, Failure> {
    let RebalanceRequest { change, confirm } = request;
    let named = Vec::from_iter(change.cells());
    know(&daemon, &named).await?;
    let moves = several(&daemon).await?;
    if let Some(unknown) = change.cells().find(|it| !moves.names().contains(it)) {
        return Err(no_cell(unknown));
    }
    moves
        .rebalance(change, confirm)
        .await
        .map(Json)
        .map_err(Failure::unreachable)
}

pub(crate) async fn give_home(daemon: Arc<Daemon>, request: HomeRequest) -> Result<Json<Plan>, Failure> {
    let shards = request.shards.parse().map_err(Failure::usage)?;
    let plan = several(&daemon)
        .await?
        .give_home(shards, request.region, request.confirm);
    plan.await.map(Json).map_err(Failure::unreachable)
}

pub(crate) async fn homes(daemon: Arc<Daemon>) -> Json<Vec<Home>> {
    Json(daemon.moves.homes())
}

async fn several(daemon: &Daemon) -> Result<&Moves, Failure> {
    know(daemon, &[]).await?;
    let one = || {
        Failure::refused("the cluster has one cell")
            .hint("start nodes with another [node] cell, and run `synapsectl cell add`")
    };
    Some(&*daemon.moves).filter(|it| it.has_cells()).ok_or_else(one)
}

pub(crate) async fn rebalancing(daemon: Arc<Daemon>) -> Result<Json<Rebalancing>, Failure> {
    daemon.moves.rebalancing().await.map(Json).map_err(Failure::unreachable)
}

pub(crate) async fn pause(
    daemon: Arc<Daemon>,
    PauseRequest { paused }: PauseRequest,
) -> Result<Json<Rebalancing>, Failure> {
    let moves = several(&daemon).await?;
    moves.pause(paused).await.map_err(Failure::unreachable)?;
    rebalancing(daemon).await
}

pub(crate) async fn cancel(daemon: Arc<Daemon>, _: CancelRequest) -> Result<Json<Cancelled>, Failure> {
    let cells = daemon.moves.cancel().await.map_err(Failure::unreachable)?;
    Ok(Json(Cancelled { cells }))
}

/// Says which shards would be lost with these nodes: those of a cell that would have none left.
pub(super) async fn lost_with(daemon: &Daemon, nodes: &BTreeSet<NodeId>) -> Option<String> {
    let agreed = daemon.membership.state()?;
    let ends = |cell| agreed.members(cell).origins().all(|it| nodes.contains(&it.node));
    let cell = nodes
        .iter()
        .filter_map(|node| agreed.cell_of(*node))
        .find(|cell| !cell.is_main() && ends(*cell))?;
    let others = daemon.moves.cells().await.into_iter().filter(|it| !ends(it.name));
    let served = others.filter_map(|it| it.shards?.parse().ok());
    let lost = served.fold(synapse_shard_map::ShardSet::ALL, |lost, served| lost - served);
    (lost.count() > 0).then(|| format!("cell {cell} would end, and no other cell serves the shards {lost}. `synapsectl cell restore {cell}` brings it back instead"))
}

pub(crate) async fn point(
    daemon: Arc<Daemon>,
    PointRequest { name }: PointRequest,
) -> Result<Json<RestorePoint>, Failure> {
    // `--target-point` also takes a time, and `latest`.
    let is_name = |it: &str| {
        let is_plain = it.chars().all(|it| it.is_alphanumeric() || "_-.".contains(it));
        is_plain && it.starts_with(char::is_alphabetic) && it.chars().count() < 64 && it != "latest"
    };
    if !name.as_deref().is_none_or(is_name) {
        return Err(Failure::usage("that cannot be the name of a restore point")
            .hint("begin with a letter, use up to 63 letters, digits, _, - and ., and do not call it latest"));
    }
    let moves = several(&daemon).await?;
    moves.point(name).await.map(Json).map_err(Failure::unreachable)
}

pub(crate) async fn verify(daemon: Arc<Daemon>) -> Result<Json<Audit>, Failure> {
    let moves = several(&daemon).await?;
    let audit = moves.audit().await.map_err(Failure::unreachable)?;
    if audit.findings.is_empty() {
        crate::checks::repeat_failed_comparison(&daemon, CellName::MAIN).await;
    }
    Ok(Json(audit))
}
