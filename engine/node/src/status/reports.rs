//! The problems of other nodes. An operator looks at one node, and must not read that all is well while another is blocked.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use synapse_engine_context::messages::{Answer, Request};
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::NodeId;
use synapse_engine_links::peer_rpc::ask_one;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::daemon::Daemon;

/// Peers are asked at most once in this time, however many ask this node.
const FRESH: Duration = Duration::from_secs(3);
/// How long a status waits for peers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

type ByNode = BTreeMap<String, Vec<String>>;

/// What the peers said last, and when.
#[derive(Debug, Default)]
pub(crate) struct Reports(Mutex<Option<(Instant, ByNode)>>);

impl Reports {
    /// The problems of the peers that answer. Of the others the status says itself what it knows.
    pub(crate) async fn fresh(&self, shared: &Arc<Shared>) -> ByNode {
        let mut last = self.0.lock().await;
        if let Some((_, reports)) = last.as_ref().filter(|(at, _)| at.elapsed() < FRESH) {
            return reports.clone();
        }
        let peers = shared.nodes().into_iter().filter(|node| *node != shared.me.node);
        let reports: ByNode = join_all(peers.map(|node| ask(shared, node)))
            .await
            .into_iter()
            .flatten()
            .collect();
        *last = Some((Instant::now(), reports.clone()));
        reports
    }
}

async fn ask(shared: &Arc<Shared>, node: NodeId) -> Option<(String, Vec<String>)> {
    let Ok(Ok(Answer::Problems(problems))) = timeout(ANSWER_TIMEOUT, ask_one(shared, node, Request::Problems)).await
    else {
        return None;
    };
    Some((node.to_string(), problems))
}

/// This node's answer. The asker may show it on a network.
pub(crate) async fn report(daemon: &Daemon) -> Answer {
    daemon.slot.refresh().await;
    Answer::Problems(
        tokio::task::block_in_place(|| super::status(daemon))
            .without_values()
            .problems,
    )
}
