//! The members of the cluster, and what it agrees on.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_compare::wait;
use synapse_engine_context::messages::Request;
use synapse_engine_identity::NodeId;
use synapse_engine_links::peer_rpc::ask_one;
use synapse_engine_membership::{LogView, NotChanged, View};

use super::failure::Failure;
use crate::daemon::Daemon;

/// How long the others may take to apply what a drained node has committed. `synapsectl` waits for 30 s.
const SEND_MAX: Duration = Duration::from_secs(20);

pub(crate) async fn members(daemon: Arc<Daemon>) -> Json<View> {
    Json(daemon.membership.view())
}

pub(crate) async fn raft(daemon: Arc<Daemon>) -> Json<Option<LogView>> {
    Json(daemon.membership.log_view())
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RemoveRequest {
    nodes: BTreeSet<NodeId>,
    #[serde(default)]
    confirm: bool,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Removed {
    removed: BTreeSet<NodeId>,
}

/// Removes members from the cluster.
pub(crate) async fn remove(
    daemon: Arc<Daemon>,
    RemoveRequest { nodes, confirm }: RemoveRequest,
) -> Result<Json<Removed>, Failure> {
    let membership = &daemon.membership;
    let (members, state) = (daemon.shared.members(), membership.state());
    let is_known = |node| members.get(node).is_some() || state.as_ref().is_some_and(|it| it.cell_of(node).is_some());
    let all_known = !nodes.is_empty() && nodes.iter().copied().all(is_known);
    let own_cell = BTreeSet::from_iter(nodes.iter().copied().filter(|node| members.get(*node).is_some()));
    super::only_here::refuse(&daemon, own_cell, "the removal would lose something").await?;
    if all_known && !confirm {
        let loss = |node: &NodeId| {
            if membership.is_alive(*node) {
                format!("{node} would refuse writes from now on, and get no further changes")
            } else {
                format!(
                    "{node} does not answer: removing it loses the transactions that no other node has received. If \
                     {node} is still running, it keeps accepting writes"
                )
            }
        };
        let mut losses: Vec<String> = nodes.iter().map(loss).collect();
        losses.extend(super::moves::lost_with(&daemon, &nodes).await);
        return Err(Failure::refused(losses.join("; ")).hint("add --confirm"));
    }
    // A task of its own goes on to its end when the client gives up. Otherwise a node might go on refusing writes.
    let removing = tokio::spawn(Arc::clone(membership).remove(nodes.clone()));
    removing.await.expect("removing a node does not panic")?;
    Ok(Json(Removed { removed: nodes }))
}

/// Goes on without members that are away. They are resynced when they return.
pub(crate) async fn evict(
    daemon: Arc<Daemon>,
    RemoveRequest { nodes, confirm }: RemoveRequest,
) -> Result<Json<Removed>, Failure> {
    if nodes.is_empty() {
        return Err(Failure::refused("no node is named"));
    } else if !confirm {
        daemon.membership.evictable(&nodes)?;
        let names = Vec::from_iter(nodes.iter().map(NodeId::as_str)).join(" and ");
        let what = format!(
            "the cluster would go on without {names}; an evicted node is copied again when it returns, and \
            commits that only it has are not applied"
        );
        return Err(Failure::refused(what).hint("add --confirm"));
    }
    daemon.membership.evict(&nodes).await?;
    Ok(Json(Removed { removed: nodes }))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DrainRequest {
    node: NodeId,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Drained {
    node: NodeId,
    drained: bool,
    /// Whether all other nodes have what it had committed.
    sent: bool,
    /// Who still lacks something of it, in words.
    detail: Option<String>,
}

/// Has a member refuse writes, and waits until all others have everything.
pub(crate) async fn drain(daemon: Arc<Daemon>, DrainRequest { node }: DrainRequest) -> Result<Json<Drained>, Failure> {
    let shared = &daemon.shared;
    if daemon
        .membership
        .writer_of(shared.cell())
        .is_some_and(|it| it.node == node)
    {
        super::only_here::refuse(&daemon, [node].into(), "the next writer would lack something").await?;
    }
    Arc::clone(&daemon.membership).drain(node, true).await?;
    // The node does this by itself soon, and the answer says when it has.
    let refuses = ask_one(shared, node, Request::Writes { allowed: false }).await;
    refuses.map_err(|error| {
        Failure::from(error).hint(&format!(
            "{node} counts as drained, so endpoints leave it; its server takes direct writes until its daemon can stop that: look at `synapsectl status` there"
        ))
    })?;
    let waited = wait::wait(shared, SEND_MAX).await;
    Ok(Json(Drained {
        node,
        drained: true,
        sent: waited.done,
        detail: waited.detail,
    }))
}

/// Has a member take writes again.
pub(crate) async fn resume(daemon: Arc<Daemon>, DrainRequest { node }: DrainRequest) -> Result<Json<Drained>, Failure> {
    Arc::clone(&daemon.membership).drain(node, false).await?;
    ask_one(&daemon.shared, node, Request::Writes { allowed: true }).await?;
    Ok(Json(Drained {
        node,
        drained: false,
        sent: true,
        detail: None,
    }))
}

impl From<NotChanged> for Failure {
    fn from(error: NotChanged) -> Self {
        match error {
            NotChanged::Unknown(_) => Failure::unknown(error).hint("`synapsectl node list` shows the members"),
            NotChanged::Refused(_) => Failure::refused(error),
            NotChanged::NotNow(_) => Failure::unreachable(error),
        }
    }
}
