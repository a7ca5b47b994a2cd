//! Whether this node has seen all that the members have written.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use synapse_engine_identity::{NodeId, Origin, VersionVector};
use synapse_engine_links::peer_rpc::ask_one;
use synapse_engine_local::messages::{Answer, Request};
use synapse_engine_local::server::Phase;
use synapse_engine_local::shared::Shared;
use synapse_engine_local::stream::lock;
use synapse_wal_types::Lsn;
use tokio::time::timeout;

/// How long a member may take to say how far it has committed.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// A node that takes longer to apply that much lags: too much may have been written meanwhile.
const LAG_MAX: Duration = Duration::from_secs(1);

/// Why this node may lack a write of an application.
#[derive(Debug, thiserror::Error)]
pub(super) enum Behind {
    #[error("this node is starting, or is undoing void commits")]
    NotReady,
    #[error("{0} does not say how far it has committed; hint: start it, or remove it from the cluster")]
    Silent(NodeId),
    #[error("this node has not applied all that {0} has committed")]
    Lags(NodeId),
}

/// Succeeds once all is applied here that any member had committed a moment ago.
pub(super) async fn caught_up(shared: &Arc<Shared>) -> Result<(), Behind> {
    let mut peers = shared.nodes();
    peers.remove(&shared.me.node);
    if shared.server.phase() != Phase::Streaming || peers.len() < shared.peers_expected() {
        return Err(Behind::NotReady);
    }
    // Each answer costs its server a commit, so nobody is asked while one cannot answer.
    let is_linked = |node: &NodeId| shared.peers().get(node).is_some_and(|peer| peer.link.is_some());
    if let Some(away) = peers.iter().find(|node| !is_linked(node)) {
        return Err(Behind::Silent(*away));
    }
    let wanted = try_join_all(peers.into_iter().map(|node| position(shared, node))).await?;
    let wanted: VersionVector = wanted.into_iter().collect();
    let mut wakeup = shared.applier_wakeup.subscribe();
    let applied = async { while has_applied(shared, &wanted).is_err() && wakeup.changed().await.is_ok() {} };
    // Whether the time has run out or not, what is applied decides.
    let _ = timeout(LAG_MAX, applied).await;
    has_applied(shared, &wanted)
}

async fn position(shared: &Arc<Shared>, node: NodeId) -> Result<(Origin, Lsn), Behind> {
    match timeout(ANSWER_MAX, ask_one(shared, node, Request::Position)).await {
        Ok(Ok(Answer::Position { origin, lsn })) => Ok((origin, lsn)),
        Ok(Ok(_) | Err(_)) | Err(_) => Err(Behind::Silent(node)),
    }
}

/// Rows are final only when no re-check is pending, and when no void commit is left in them.
fn has_applied(shared: &Shared, wanted: &VersionVector) -> Result<(), Behind> {
    let kernel = shared.stream.kernel().filter(|_| !shared.is_in_doubt());
    let kernel = kernel.ok_or(Behind::NotReady)?;
    let kernel = lock(&kernel);
    let applied = kernel.stamper().applied();
    match wanted.iter().find(|(origin, lsn)| applied.get(*origin) < *lsn) {
        Some((origin, _)) => Err(Behind::Lags(origin.node)),
        None => kernel
            .next_recheck()
            .map_or(Ok(()), |recheck| Err(Behind::Lags(recheck.origin.node))),
    }
}
