//! What a node does when it learns that it was removed from the cluster.
//!
//! If somebody has removed it, it refuses writes and waits for a person. If the others have given it up because it was away
//! for too long, it keeps what only it has where people can see it, and is filled again.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_apply::unsent::keep_unsent;
use synapse_engine_context::damage::RESYNC;
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::Request;
use synapse_engine_join::{refuse_writes, replace};
use synapse_engine_links::peer_rpc::ask_one;
use synapse_engine_membership::Removal;
use synapse_wal_types::Lsn;

use crate::daemon::Daemon;

/// The pause before a step that has failed is repeated.
const AGAIN: Duration = Duration::from_secs(1);
/// Why transactions are in `synapse.skipped` that no other node has.
const REASON: &str = "this node was away for too long, and no other node had this transaction";

/// Waits until this node learns that it was removed, and acts on it.
pub(crate) fn run(daemon: Arc<Daemon>) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        tokio::select! {
            () = daemon.shared.shutdown.cancelled() => {}
            () = leave(&daemon) => {}
        }
        Ok(())
    })
}

async fn leave(daemon: &Arc<Daemon>) {
    let shared = &daemon.shared;
    let mut removed = daemon.membership.removed();
    let is_known =
        |removal: &Option<Removal>| removal.is_some_and(|removal| !removal.given_up || removal.cut.is_some());
    // The sending half lives as long as the daemon.
    let Some(removal) = removed.wait_for(is_known).await.ok().and_then(|removal| *removal) else {
        return;
    };
    while let Err(error) = refuse_writes(shared).await {
        tracing::warn!(%error, "cannot refuse the application's writes yet; retrying");
        tokio::time::sleep(AGAIN).await;
    }
    let mut why = "this node was removed from the cluster, and refuses writes".to_owned();
    while let (true, Some(cut)) = (removal.given_up, removal.cut) {
        match keep(daemon, cut).await {
            Ok(kept) => {
                tracing::warn!(
                    kept,
                    "this node was evicted, because it was unreachable for too long; synapse.skipped has the \
                     transactions that no other node received"
                );
                match replace(shared, removal.by) {
                    Ok(()) => return shared.shutdown.cancel(),
                    Err(error) => tracing::error!(%error, "cannot fill this node again yet; retrying"),
                }
            }
            // A person has to look at what cannot be kept.
            Err(Error::Refused(reason)) => {
                why = format!("this node was evicted, because it was unreachable for too long: {reason}");
                break;
            }
            Err(error) => tracing::warn!(%error, "cannot save this node's unreplicated transactions yet; retrying"),
        }
        tokio::time::sleep(AGAIN).await;
    }
    let why = format!("{why}; hint: save unreplicated rows with pg_dump, and resync this node: {RESYNC}");
    tracing::error!("{why}");
    shared.server.went_back.send_replace(Some(why));
}

/// Keeps what this node has committed after `cut`. Capture has to read it first.
async fn keep(daemon: &Arc<Daemon>, cut: Lsn) -> Result<u64, Error> {
    let shared = &daemon.shared;
    // The answer comes when capture has read everything that is committed.
    if let Err(error) = ask_one(shared, shared.me.node, Request::Position).await {
        return Err(Error::TryAgain(error.to_string()));
    }
    keep_unsent(shared, cut, REASON).await
}
