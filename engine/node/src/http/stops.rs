//! Lists, retries and skips transactions that cannot be applied.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_context::peer::Stop;
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::{NodeId, TxnId};

use super::failure::Failure;
use crate::daemon::Daemon;

/// How long to wait for a skip. The skip goes on even if the asker is gone.
const SKIP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Serialize, JsonSchema)]
pub(crate) struct Stopped {
    from: NodeId,
    #[serde(flatten)]
    stop: Stop,
}

/// Lists every transaction that blocks the applier here.
pub(crate) async fn list(daemon: Arc<Daemon>) -> Json<Vec<Stopped>> {
    let peers = daemon.shared.peers();
    let stops = peers.iter().filter_map(|(from, peer)| {
        Some(Stopped {
            from: *from,
            stop: peer.stop.clone()?,
        })
    });
    Json(stops.collect())
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Retry {
    /// The node whose transaction is retried; all blocked ones if it is not given.
    from: Option<NodeId>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Retried {
    retried: Vec<NodeId>,
}

/// Retries blocked transactions.
pub(crate) async fn retry(daemon: Arc<Daemon>, Retry { from }: Retry) -> Result<Json<Retried>, Failure> {
    let mut retried = Vec::new();
    for (node, peer) in daemon.shared.peers().iter_mut() {
        if from.is_none_or(|from| from == *node) && peer.stop.take().is_some() {
            retried.push(*node);
        }
    }
    // Blocked transactions are also retried automatically, so one may have been applied a moment before.
    daemon.shared.wake_applier();
    Ok(Json(Retried { retried }))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Skip {
    from: NodeId,
    txn: String,
    #[serde(default)]
    confirm: bool,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Skipped {
    skipped: String,
}

/// Skips a blocked transaction. It is recorded in `synapse.skipped` and never applied here.
pub(crate) async fn skip(daemon: Arc<Daemon>, skip: Skip) -> Result<Json<Skipped>, Failure> {
    let txn = chosen(&skip, stopped(&daemon.shared, skip.from))?;
    daemon.shared.peers().entry(skip.from).or_default().skip = Some(txn);
    daemon.shared.wake_applier();
    let gone = tokio::time::timeout(SKIP_TIMEOUT, passed(&daemon.shared, txn)).await;
    gone.map_err(|_| {
        Failure::timed_out(format!("{txn} is not skipped yet")).hint("`synapsectl apply list` shows when it is")
    })?;
    Ok(Json(Skipped {
        skipped: txn.to_string(),
    }))
}

/// The transaction to skip, given the one that is blocked.
fn chosen(skip: &Skip, stopped: Option<TxnId>) -> Result<TxnId, Failure> {
    let Some(stopped) = stopped else {
        return Err(Failure::refused(format!("nothing of {} is stopped here", skip.from)));
    };
    // The position alone identifies a transaction among those of one node.
    if skip.txn != stopped.to_string() && skip.txn != stopped.lsn.to_string() {
        return Err(Failure::refused(format!(
            "{} is not the stopped transaction: that is {stopped}",
            skip.txn
        )));
    }
    if !skip.confirm {
        return Err(
            Failure::refused(format!("skipping {stopped} leaves this node without its changes"))
                .hint("add --confirm; synapse.skipped keeps them"),
        );
    }
    Ok(stopped)
}

/// The transaction of `from` that cannot be applied.
fn stopped(shared: &Shared, from: NodeId) -> Option<TxnId> {
    shared
        .peers()
        .get(&from)
        .and_then(|peer| peer.stop.as_ref().map(|stop| stop.txn))
}

/// Returns when `txn` no longer blocks the applier.
async fn passed(shared: &Shared, txn: TxnId) {
    let mut applier_wakeup = shared.applier_wakeup.subscribe();
    loop {
        applier_wakeup.borrow_and_update();
        if stopped(shared, txn.origin.node) != Some(txn) || applier_wakeup.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
