//! `wait`: waits until every node has applied what all nodes had committed when the wait began.

mod judge;
mod one;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::Serialize;
use synapse_engine_context::error::AskError;
use synapse_engine_context::messages::{Answer, Request};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{NodeId, Origin, VersionVector};
use synapse_engine_links::peer_rpc::ask_one;
use synapse_wal_types::Lsn;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub use judge::Verdict;
pub(crate) use judge::{Behind, Report};
pub use one::applied_everywhere;

/// A node that is asked what it has applied answers after this time at the latest, so that a blocked node is noticed
/// soon.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause between two rounds of questions.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The answer to `GET /v1/wait`.
#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Waited {
    /// Whether every node has applied all.
    pub done: bool,
    /// Why it is not done.
    pub reason: Option<Reason>,
    /// The reason in words.
    pub detail: Option<String>,
    /// Which node has not applied what.
    pub behind: Vec<Behind>,
}

/// Why it is not done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Reason {
    /// Something is blocked until an operator acts.
    Stands,
    /// The time ran out.
    Timeout,
}

/// Waits until every node has applied everything, for `patience` at most.
pub fn wait<'a>(shared: &'a Arc<Shared>, patience: Duration) -> BoxFuture<'a, Waited> {
    Box::pin(async move {
        let deadline = Instant::now() + patience;
        let mut positions = Positions::default();
        loop {
            positions.ask(shared);
            let all_known = positions.all_known(shared);
            let reports = reports(shared, &positions.known, deadline).await;
            let silent = silent(shared, &positions.known, &reports);
            let is_over = Instant::now() >= deadline || shared.shutdown.is_cancelled();
            let (reason, detail, behind) = match judge::judge(&positions.known, all_known, &reports, &silent) {
                Verdict::Done => (None, None, Vec::new()),
                Verdict::Stands { detail, behind } => (Some(Reason::Stands), Some(detail), behind),
                Verdict::NotYet { detail, behind } if is_over => (Some(Reason::Timeout), Some(detail), behind),
                Verdict::NotYet { .. } => {
                    // Peers may not have applied it yet, or no peer could be asked.
                    let left = deadline.saturating_duration_since(Instant::now());
                    positions.heard_within(POLL_INTERVAL.min(left)).await;
                    continue;
                }
            };
            return Waited {
                done: reason.is_none(),
                reason,
                detail,
                behind,
            };
        }
    })
}

/// The position up to which each node had committed, for the nodes that have answered.
#[derive(Debug, Default)]
struct Positions {
    known: BTreeMap<NodeId, (Origin, Lsn)>,
    asked: BTreeSet<NodeId>,
    coming: JoinSet<(NodeId, Result<Answer, AskError>)>,
}

impl Positions {
    /// Asks every linked node that has not been asked yet.
    fn ask(&mut self, shared: &Arc<Shared>) {
        for node in linked(shared) {
            if !self.known.contains_key(&node) && self.asked.insert(node) {
                let shared = Arc::clone(shared);
                self.coming
                    .spawn(async move { (node, ask_one(&shared, node, Request::Position).await) });
            }
        }
    }

    /// Waits up to `time` for the next answer, and returns after one.
    async fn heard_within(&mut self, time: Duration) {
        if self.coming.is_empty() {
            tokio::time::sleep(time).await;
            return;
        }
        let heard = tokio::time::timeout(time, self.coming.join_next()).await;
        let Ok(Some(Ok((node, answer)))) = heard else { return };
        if let Ok(Answer::Position { origin, lsn }) = answer {
            self.known.insert(node, (origin, lsn));
        } else {
            // The next round asks this node again.
            self.asked.remove(&node);
            tokio::time::sleep(time).await;
        }
    }

    fn all_known(&self, shared: &Shared) -> bool {
        self.known.len() > shared.peers_expected()
    }
}

/// This node and the peers that have a link.
fn linked(shared: &Shared) -> Vec<NodeId> {
    let peers = shared.peers();
    let linked = peers
        .iter()
        .filter(|(_, peer)| peer.link.is_some())
        .map(|(node, _)| *node);
    linked.chain([shared.me.node]).collect()
}

/// The nodes that do not answer, with what they had applied by their last report to this node.
fn silent(
    shared: &Shared,
    known: &BTreeMap<NodeId, (Origin, Lsn)>,
    reports: &BTreeMap<NodeId, Report>,
) -> BTreeMap<NodeId, VersionVector> {
    let silent: Vec<NodeId> = shared
        .nodes()
        .into_iter()
        .filter(|node| !reports.contains_key(node))
        .collect();
    let kernel = shared.stream.kernel();
    let applied = |node: NodeId| {
        let Some(kernel) = &kernel else {
            return VersionVector::new();
        };
        let kernel = lock(kernel);
        known
            .values()
            .map(|(origin, _)| (*origin, kernel.stability().applied_by(node, *origin)))
            .collect()
    };
    silent.into_iter().map(|node| (node, applied(node))).collect()
}

/// Asks every linked node what it has applied.
async fn reports(
    shared: &Arc<Shared>,
    known: &BTreeMap<NodeId, (Origin, Lsn)>,
    deadline: Instant,
) -> BTreeMap<NodeId, Report> {
    let wanted: VersionVector = known.values().copied().collect();
    let patience = ANSWER_TIMEOUT.min(deadline.saturating_duration_since(Instant::now()));
    // While no position is known there is nothing to wait for: the nodes are only asked whether something is blocked.
    let patience_ms = if known.is_empty() {
        0
    } else {
        u32::try_from(patience.as_millis()).unwrap_or(0)
    };
    let asked = linked(shared).into_iter().map(|node| {
        let request = Request::Applied {
            wanted: wanted.clone(),
            patience_ms,
        };
        async move {
            let answer = tokio::time::timeout(patience + ANSWER_TIMEOUT, ask_one(shared, node, request)).await;
            match answer {
                Ok(Ok(Answer::Applied {
                    applied,
                    settled,
                    stands,
                })) => Some((
                    node,
                    Report {
                        applied,
                        settled,
                        stands,
                    },
                )),
                Ok(Ok(_) | Err(_)) | Err(_) => None,
            }
        }
    });
    join_all(asked).await.into_iter().flatten().collect()
}
