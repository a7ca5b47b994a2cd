//! Asks the nodes for what only their servers have.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use synapse_engine_identity::NodeId;
use synapse_engine_join::only_on;

use super::failure::Failure;
use crate::daemon::Daemon;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Fails if one of these nodes has such a thing. One that does not answer is no obstacle: its replacement must not wait.
pub(super) async fn refuse(daemon: &Daemon, nodes: BTreeSet<NodeId>, outcome: &str) -> Result<(), Failure> {
    let ask = async |node| tokio::time::timeout(ANSWER_TIMEOUT, only_on(&daemon.shared, node)).await;
    let answers = join_all(nodes.into_iter().map(ask)).await;
    let things = Vec::from_iter(answers.into_iter().flatten().flatten().flatten());
    match things.is_empty() {
        true => Ok(()),
        false => Err(Failure::refused(format!("{outcome}: {}", things.join("; ")))),
    }
}
