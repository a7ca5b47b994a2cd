//! Who writes.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::NodeId;
use synapse_engine_writer::{Move, Overview};

use super::failure::Failure;
use crate::daemon::Daemon;

/// New transactions wait during a move, and give up after 30 s unless `wait-timeout` is set.
const TIMEOUT_MS_MAX: u64 = 20_000;
const TIMEOUT_MS: u64 = 5_000;

pub(crate) async fn show(daemon: Arc<Daemon>) -> Json<Overview> {
    Json(daemon.writer.overview().await)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct MoveRequest {
    /// Without it, any node that can write.
    to: Option<NodeId>,
    /// How long open transactions may take.
    timeout_ms: Option<u64>,
    /// Whether transactions that take longer are interrupted.
    #[serde(default)]
    force: bool,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Moved {
    writer: NodeId,
}

pub(crate) async fn move_to(daemon: Arc<Daemon>, request: MoveRequest) -> Result<Json<Moved>, Failure> {
    let MoveRequest { to, timeout_ms, force } = request;
    if let Some(node) = to.filter(|node| !daemon.shared.nodes().contains(node)) {
        return Err(match daemon.membership.state().and_then(|it| it.cell_of(node)) {
            Some(cell) if cell != daemon.shared.cell() => {
                Failure::unknown(format!("{node} is in cell {cell}")).hint("name it with --via too")
            }
            Some(_) | None => {
                Failure::unknown(format!("{node} is no member")).hint("`synapsectl node list` shows the members")
            }
        });
    }
    if timeout_ms > Some(TIMEOUT_MS_MAX) {
        return Err(Failure::usage(
            "the timeout is at most 20 s: all new transactions wait meanwhile",
        ));
    }
    let wanted = Move {
        to,
        patience: Duration::from_millis(timeout_ms.unwrap_or(TIMEOUT_MS)),
        force,
    };
    // A task of its own goes on when the client gives up. Otherwise the gate might stay closed.
    let moved = tokio::spawn(async move { daemon.writer.move_writer(wanted).await }).await;
    let moved = moved.expect("moving the writer does not panic");
    moved
        .map(|writer| Json(Moved { writer }))
        .map_err(|why| Failure::refused(why.to_string()).hint("`synapsectl writer show` shows the state of each node"))
}
