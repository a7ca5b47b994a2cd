//! What a node does when it learns that it was removed from the cluster.
//!
//! If somebody has removed it, it refuses writes and waits for a person. If the others have given it up because it was away
//! for too long, it keeps what only it has where people can see it, and is filled again.

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_apply::unsent::keep_unsent;
use synapse_engine_context::damage::RESYNC;
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::Request;
use synapse_engine_join::{refuse_writes, replace};
use synapse_engine_links::peer_rpc::ask_one;
use synapse_engine_membership::Removal;
use synapse_wal_retry::{Failures, any_error, retry};
use synapse_wal_types::Lsn;

use crate::daemon::Daemon;

/// The pause before a step that has failed is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Why transactions are in `synapse.skipped` that no other node has.
const REASON: &str = "this node was away for too long, and no other node had this transaction";

/// Waits until this node learns that it was removed, and acts on it.
pub(crate) async fn run(daemon: Arc<Daemon>) -> Result<(), Error> {
    daemon.shared.shutdown.run_until_cancelled(leave(&daemon)).await;
    Ok(())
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
    let failures = Failures::to("refuse the application's writes");
    let refused = retry(failures, RETRY_DELAY, any_error, || refuse_writes(shared)).await;
    refused.expect("a schedule without an end retries until it succeeds");
    let mut failures = Failures::to("save this node's unreplicated transactions");
    let mut why = "this node was removed from the cluster, and refuses writes".to_owned();
    while let (true, Some(cut)) = (removal.given_up, removal.cut) {
        match keep(daemon, cut).await {
            Ok(kept) => {
                tracing::warn!(
                    kept,
                    "this node was evicted while it was unreachable; synapse.skipped has the transactions that no \
                     other node received"
                );
                match replace(shared, removal.by) {
                    Ok(()) => return shared.shutdown.cancel(),
                    Err(error) => tracing::error!(%error, "cannot fill this node again yet; retrying"),
                }
            }
            // A person has to look at what cannot be kept.
            Err(Error::Refused(reason)) => {
                why = format!("this node was evicted while it was unreachable: {reason}");
                break;
            }
            Err(error) => failures.add(&error),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let why = format!("{why}; hint: save unreplicated rows with pg_dump, and resync this node: {RESYNC}");
    tracing::error!("{why}");
    shared.server.went_back.send_replace(Some(why));
}

/// Keeps what this node has committed after `cut`. Capture has to read it first.
async fn keep(daemon: &Arc<Daemon>, cut: Lsn) -> Result<u64, Error> {
    let shared = &daemon.shared;
    // The answer comes when capture has read everything that is committed.
    ask_one(shared, shared.me.node, Request::Position).await?;
    keep_unsent(shared, cut, REASON).await
}
