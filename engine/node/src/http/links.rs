//! Holds and resumes links. The sending node does it.

use std::sync::Arc;

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_context::messages::Request;
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::NodeId;
use synapse_engine_links::peer_rpc::ask_one;

use super::failure::Failure;
use crate::daemon::Daemon;

/// One direction of a link: what `from` sends to `to`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Direction {
    /// This node if it is not given.
    from: Option<NodeId>,
    to: NodeId,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Link {
    from: NodeId,
    to: NodeId,
    held: bool,
}

pub(crate) async fn hold(daemon: Arc<Daemon>, body: Direction) -> Result<Json<Link>, Failure> {
    let (from, to) = direction(&daemon.shared, body)?;
    ask_one(&daemon.shared, from, Request::Hold { to }).await?;
    Ok(Json(Link { from, to, held: true }))
}

pub(crate) async fn resume(daemon: Arc<Daemon>, body: Direction) -> Result<Json<Link>, Failure> {
    let (from, to) = direction(&daemon.shared, body)?;
    ask_one(&daemon.shared, from, Request::Resume { to }).await?;
    Ok(Json(Link { from, to, held: false }))
}

fn direction(shared: &Shared, Direction { from, to }: Direction) -> Result<(NodeId, NodeId), Failure> {
    let me = shared.me.node;
    let from = from.unwrap_or(me);
    if from == to {
        return Err(Failure::usage(format!("{to} sends nothing to itself")));
    }
    let peers = shared.peers();
    // While a configured peer has never been heard from, an unknown `to` may be that peer. Once all are known, it is a
    // mistake.
    let all_known = peers.len() >= shared.peers_expected();
    for node in [from, to] {
        if node != me && !peers.contains_key(&node) && (all_known || node == from) {
            return Err(Failure::unknown(format!("{node} is not known to {me}")));
        }
    }
    Ok((from, to))
}
