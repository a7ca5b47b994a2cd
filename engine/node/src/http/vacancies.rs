//! The first step by which a lost cell comes back alone.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, NodeId, Region};
use synapse_engine_membership::vacate as make_room;

use super::failure::Failure;
use crate::checks::compare_after_restore;
use crate::daemon::Daemon;
use crate::folder_of;

/// The token is used when the server is restored, which can take long.
const VALID: Duration = Duration::from_secs(7 * 24 * 3_600);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct VacateRequest {
    cell: CellName,
    /// The name of the restored node. By default it is that of the cell's first member.
    node: Option<NodeId>,
    /// Without it nothing changes.
    #[serde(default)]
    confirm: bool,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Vacated {
    /// The nodes that are removed.
    lost: Vec<NodeId>,
    /// The name of the restored node.
    node: NodeId,
    /// The homes of the cell's shards. That node has to be in all of them.
    homes: Vec<Region>,
    /// The store in which this node has its archive.
    store: Option<String>,
    /// For `synapsed restore`. Null without `confirm`.
    token: Option<String>,
    /// When it expires.
    expires: Option<String>,
}

pub(crate) async fn vacate(daemon: Arc<Daemon>, request: VacateRequest) -> Result<Json<Vacated>, Failure> {
    let VacateRequest { cell, node, confirm } = request;
    let (shared, agreed) = (&daemon.shared, daemon.membership.state().unwrap_or_default());
    let lost = Vec::from_iter(agreed.members(cell).origins().map(|it| it.node));
    let node = node.or(lost.first().copied()).or(format!("{cell}1").parse().ok());
    let node = node.ok_or_else(|| Failure::usage("the restored node needs a name").hint("give --node"))?;
    // A task of its own goes on to its end when the client gives up.
    let made = tokio::spawn(make_room(Arc::clone(&daemon.membership), (cell, node), VALID, confirm));
    let (token, expires) = made.await.expect("removing nodes does not panic")?.unzip();
    if confirm {
        compare_after_restore(&daemon).await.map_err(Failure::unreachable)?;
    }
    let own = shared.config.archive.as_ref().map(|it| it.store.to_string());
    Ok(Json(Vacated {
        lost,
        node,
        homes: agreed.residency().homes_in(cell).into_iter().collect(),
        store: own.and_then(|it| Some(folder_of(&it, shared.me.node.as_str())?.0)),
        token: token.map(|it| it.to_string()),
        expires: expires.map(|it| humantime::format_rfc3339_seconds(it).to_string()),
    }))
}
