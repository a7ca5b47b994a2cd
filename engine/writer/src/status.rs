//! What operators see of the writer.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use schemars::JsonSchema;
use serde::Serialize;
use synapse_engine_context::config::endpoint::{Quorum, Writes};
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_failover::{Clock, GIVE_UP, Host, quorum, witness};
use synapse_engine_identity::NodeId;

use crate::gates::Liveness;
use crate::health::logins::NO_LOGINS;
use crate::health::read_only::READ_ONLY;
use crate::health::{self, FROZEN, LACKS_STANDBY, NOT_SYNCHRONOUS};
use crate::messages::{NodeStatus, PeerRequest};
use crate::writer::Writer;

/// A shorter wait is no problem, and a node answers within this time.
const USUAL: Duration = Duration::from_secs(2);

/// Who writes, as this node knows it.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct WriterStatus {
    /// The holder of the writer lease; null while none renews it.
    pub node: Option<NodeId>,
    /// Grows with each change of the writer.
    pub epoch: u64,
    /// When this node has learnt of that epoch.
    pub since: String,
    /// After so many seconds of silence this node gives up on the writer: `failover-after`, or more under load.
    pub failover_after_seconds: f64,
    /// How many nodes make a quorum; null if commits on this node cannot wait for one.
    pub quorum: Option<usize>,
    /// Whether commits wait for it by default. With `quorum = "off"` they do not.
    pub awaits_quorum: bool,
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
        let host = &*self.host;
        let holder = witness::lease(host).and_then(|lease| lease.holder);
        let node = holder
            .filter(|_| !witness::misses_writer(host))
            .map(|holder| holder.node);
        let quorum = host.local.is_synchronous().then(|| quorum::size(host));
        let failover_after_seconds = witness::patience(host).as_secs_f64();
        let memory = host.local.gates.memory.lock();
        let ((epoch, seen), mut shown) = (memory.seen(), self.shown.lock().expect(UNPOISONED));
        if shown.0 != epoch {
            let ago = Duration::from_micros(host.now().0.saturating_sub(seen.0));
            *shown = (epoch, SystemTime::now() - ago);
        }
        (node.is_some() || host.local.has_endpoint()).then(|| WriterStatus {
            node,
            epoch,
            since: humantime::format_rfc3339_seconds(shown.1).to_string(),
            failover_after_seconds,
            quorum,
            awaits_quorum: host.local.config.quorum != Quorum::Off,
            degraded: memory.count().is_degraded(),
            deadlocks: self.deadlocks.load(Ordering::Relaxed),
        })
    }

    /// Whether this node takes the writes of endpoints. One that has the lease and still catches up does not.
    #[must_use]
    pub fn is_writer(&self) -> bool {
        self.host.local.gates.writer().is_some()
    }

    /// Why its server takes no new connections, as in a smart shutdown, if an endpoint has found that.
    #[must_use]
    pub fn refusal_of_logins(&self) -> Option<String> {
        health::unable(&self.host.local).filter(|why| why.starts_with(NO_LOGINS))
    }

    /// Why its server takes no clients of endpoints, as of the last ping.
    #[must_use]
    pub fn not_ready(&self) -> Option<String> {
        let local = &self.host.local;
        match &local.gates.general().server {
            Liveness::Down(why) => local.has_endpoint().then(|| why.clone()),
            Liveness::Up | Liveness::Asked(_) => None,
        }
    }

    /// Asks all members.
    pub fn overview(&self) -> BoxFuture<'_, Overview> {
        Box::pin(async move {
            let mut answers = self.host.ask_all(&PeerRequest::NodeStatus, USUAL).await;
            let nodes = self.host.local.shared.nodes().into_iter();
            Overview {
                writer: self.status(),
                nodes: nodes.map(|node| (node, answers.remove(&node))).collect(),
            }
        })
    }

    /// What keeps applications from writing.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let (host, shared) = (&self.host, &self.host.local.shared);
        let lasts = |why: &String| why == NOT_SYNCHRONOUS || why == FROZEN || why.starts_with(NO_LOGINS);
        let mut problems = Vec::from_iter(health::unable(&host.local).filter(lasts));
        if self.status().is_some_and(|status| status.node.is_none()) {
            problems.push(
                "this node hears of no writer, so endpoints take no writes; hint: `synapsectl writer show` says why"
                    .to_owned(),
            );
        }
        problems.extend(host.own_port.problem());
        problems.extend(host.server_settings.problems());
        let refused = host.server_settings.refused().into_iter();
        let refused = refused.chain(host.transaction_ids.lag(&host.local));
        problems.extend(refused.map(|why| format!("this node would compute otherwise as the writer: {why}")));
        problems.extend(shared.fates.borrow().rewinding.iter().map(|why| {
            format!("this node applies nothing, because its last commits as the writer may have to be undone: {why}")
        }));
        let memory = host.local.gates.memory.lock();
        let state = host.health.impairments();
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
        problems.extend(state.stall.as_ref().and_then(|stall| stall.problem(shared.me.node)));
        let hint = "hint: `synapsectl wait` says which node is behind";
        if memory.count().is_degraded() {
            problems.push(format!(
                "commits continue without a quorum, and can be lost with this node; {hint}"
            ));
        } else if let Some(waited) = memory.count().stuck_for(host.now()).filter(|waited| *waited > USUAL) {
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
        let host = &self.host;
        let is_former = host.local.config.writes == Writes::One && !self.is_writer();
        let warnings = [
            host.roles.warning(),
            host.sequences.draws.warning(),
            host.prepared.warning().filter(|_| is_former),
            self.intruders.warning(),
            host.local.import.warning(),
        ];
        warnings.into_iter().flatten().chain(host.profiles.warnings()).collect()
    }
}

/// Logs once when a failover does not come.
pub(crate) async fn watch_vacancy(host: &impl Host) {
    let mut looks = 0;
    loop {
        tokio::time::sleep(host.settings().failover_after).await;
        let is_vacant = witness::lease(host).is_some() && witness::misses_writer(host);
        looks = if is_vacant { looks + 1 } else { 0 };
        if looks == GIVE_UP {
            tracing::warn!(
                "this node hears of no writer; hint: the next one needs a majority of the members, see `synapsectl writer show`"
            );
        }
    }
}
