//! What operators see of the writer.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use schemars::JsonSchema;
use serde::Serialize;
use synapse_engine_failover::{Clock, GIVE_UP, handover, quorum, witness};
use synapse_engine_identity::NodeId;
use synapse_engine_local::config::endpoint::Writes;

use crate::health::{FROZEN, LACKS_STANDBY, NOT_SYNCHRONOUS};
use crate::logins::NO_LOGINS;
use crate::messages::WriterRequest;
use crate::read_only::READ_ONLY;
use crate::{NodeStatus, Writer};

/// A shorter wait is no problem, and a node answers within this time.
const USUAL: Duration = Duration::from_secs(2);
/// How many roles a warning names.
pub(crate) const NAMED_MAX: usize = 5;

/// Who writes, as this node knows it.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct WriterStatus {
    /// The holder of the writer lease; null while none renews it.
    pub node: Option<NodeId>,
    /// Grows with each change of the writer.
    pub epoch: u64,
    /// When this node has learnt of that epoch.
    pub since: String,
    /// How many nodes make a quorum; null if commits on this node cannot wait for one.
    pub quorum: Option<usize>,
    /// Whether commits go on without it.
    pub degraded: bool,
    /// How often `remote_apply` was weakened to end a deadlock between nodes.
    pub deadlocks: u64,
}

/// The answer to `GET /v1/writer`.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Overview2")]
pub struct Overview {
    /// Null in a cluster without `[endpoint]`.
    pub writer: Option<WriterStatus>,
    /// What each member says; null if it does not answer.
    pub nodes: BTreeMap<NodeId, Option<NodeStatus>>,
}

impl Writer {
    /// `None` if this node has no `[endpoint]`, and knows no writer.
    #[must_use]
    pub fn status(&self) -> Option<WriterStatus> {
        let holder = witness::lease(self).and_then(|lease| lease.holder);
        let node = holder.filter(|_| !witness::misses_writer(self)).map(|it| it.node);
        let quorum = self.is_synchronous().then(|| quorum::size(self));
        let memory = self.memory.lock();
        let ((epoch, seen), mut state) = (memory.seen(), self.state());
        if state.shown.0 != epoch {
            let ago = Duration::from_micros(self.now().0.saturating_sub(seen.0));
            state.shown = (epoch, SystemTime::now() - ago);
        }
        (node.is_some() || self.shared.config.endpoint.is_some()).then(|| WriterStatus {
            node,
            epoch,
            since: humantime::format_rfc3339_seconds(state.shown.1).to_string(),
            quorum,
            degraded: memory.count().is_degraded(),
            deadlocks: self.deadlocks.load(Ordering::Relaxed),
        })
    }

    /// Whether this node takes the writes of endpoints. One that has the lease and still catches up does not.
    #[must_use]
    pub fn is_writer(&self) -> bool {
        self.write_gate().is_some()
    }

    /// Logs once when a failover does not come.
    pub(crate) async fn watch_vacancy(&self) {
        let mut looks = 0;
        loop {
            tokio::time::sleep(self.config.failover_after).await;
            let is_vacant = witness::lease(self).is_some() && witness::misses_writer(self);
            looks = if is_vacant { looks + 1 } else { 0 };
            if looks == GIVE_UP {
                tracing::warn!(
                    "this node hears of no writer; hint: the next one needs a majority of the members, see `synapsectl writer show`"
                );
            }
        }
    }

    /// Asks all members.
    pub fn overview(&self) -> BoxFuture<'_, Overview> {
        Box::pin(async move {
            let mut answers = self.ask_all(&WriterRequest::NodeStatus, USUAL).await;
            Overview {
                writer: self.status(),
                nodes: self
                    .shared
                    .nodes()
                    .into_iter()
                    .map(|node| (node, answers.remove(&node)))
                    .collect(),
            }
        })
    }

    /// What keeps applications from writing.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let lasts = |why: &String| why == NOT_SYNCHRONOUS || why == FROZEN || why.starts_with(NO_LOGINS);
        let mut problems = Vec::from_iter(self.unable().filter(lasts));
        if self.status().is_some_and(|status| status.node.is_none()) {
            problems.push(
                "this node hears of no writer, so endpoints take no writes; hint: `synapsectl writer show` says why"
                    .to_owned(),
            );
        }
        problems.extend(self.shared.fates.borrow().rewinding.iter().map(|why| {
            format!("this node applies nothing, because its last commits as the writer may have to be undone: {why}")
        }));
        let memory = self.memory.lock();
        let state = self.state();
        if state.is_read_only && memory.fence().is_some() {
            problems.push(format!("this node is the writer, and {READ_ONLY}"));
        }
        if state.lacks_standby.is_some_and(|since| since.elapsed() > USUAL) {
            problems.push(format!("this node cannot acknowledge writes: {LACKS_STANDBY}"));
        }
        problems.extend(
            memory
                .delayed()
                .map(|why| format!("this node has the writer lease, and does not write yet: {why}")),
        );
        problems.extend(
            state
                .stall
                .as_ref()
                .and_then(|stall| stall.problem(self.shared.me.node)),
        );
        let hint = "hint: `synapsectl wait` says which node is behind";
        if memory.count().is_degraded() {
            problems.push(format!(
                "commits continue without a quorum, and can be lost with this node; {hint}"
            ));
        } else if let Some(waited) = memory.count().stuck_for(self.now()).filter(|waited| *waited > USUAL) {
            problems.push(format!(
                "a commit has waited for a quorum for {} s; {hint}",
                waited.as_secs()
            ));
        }
        problems
    }

    /// What will fail after a failover.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let is_former = self.config.writes == Writes::One && self.write_gate().is_none();
        let state = self.state();
        let prepared = state.prepared.as_ref().filter(|names| is_former && !names.is_empty());
        let prepared = prepared.map(|names| {
            format!(
                "this node is not the writer, and has prepared transactions, which keep their locks: {}; hint: run COMMIT PREPARED or ROLLBACK PREPARED on its own server; a commit there can overwrite newer writes, so read `synapsectl conflict list` afterwards",
                handover::names(names)
            )
        });
        let odd = state.odd_roles.chunks(NAMED_MAX).next().map(|named| {
            format!(
                "roles that are missing here, or have another stored password than on the writer, cannot use this node through an endpoint: {}; hint: create them, and copy rolpassword from the writer's pg_authid",
                named.join(", ")
            )
        });
        let sequences = state.keep_sequences.first().map(|node| {
            format!(
                "ids can go back when the writer changes, because sequences do not follow it yet; hint: {node} must be up, have this \
                 version, and have run the script of `synapsed --admin-script`"
            )
        });
        odd.into_iter()
            .chain(sequences)
            .chain(prepared)
            .chain(state.intruder.as_ref().and_then(crate::intruders::Intruder::warning))
            .chain(state.differences.iter().cloned())
            .collect()
    }
}
