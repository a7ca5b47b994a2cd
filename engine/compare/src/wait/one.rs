//! Waits until every node has applied what one node had committed. It does not matter if something else is blocked.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_context::messages::{Answer, Request};
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::NodeId;
use synapse_engine_links::peer_rpc::ask_one;
use synapse_wal_retry::{Schedule, poll};
use tokio::time::{Instant, timeout_at};

use super::{POLL_INTERVAL, reports};

/// Waits, at most for `patience`, until every configured node has applied what `node` had committed when it was asked.
/// Returns whether all have.
pub fn applied_everywhere<'a>(shared: &'a Arc<Shared>, node: NodeId, patience: Duration) -> BoxFuture<'a, bool> {
    Box::pin(async move {
        let deadline = Instant::now() + patience;
        // A node where something else is blocked answers at once, and would do so again. So there are pauses.
        let schedule = Schedule::every(POLL_INTERVAL).within(patience).until(&shared.shutdown);
        let position = timeout_at(deadline, ask_one(shared, node, Request::Position)).await;
        let Ok(Ok(Answer::Position { origin, lsn })) = position else {
            return false;
        };
        let known = BTreeMap::from([(node, (origin, lsn))]);
        let have_applied = || async {
            let reports = reports(shared, &known, deadline).await;
            let mut applied = reports
                .iter()
                .map(|(at, report)| *at == node || report.applied.get(origin) >= lsn);
            reports.len() > shared.peers_expected() && applied.all(|applied| applied)
        };
        poll("all nodes to apply the commits of one", schedule, have_applied).await
    })
}
