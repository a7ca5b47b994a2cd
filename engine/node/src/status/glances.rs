//! The nodes of other cells. No heartbeat leaves a cell, so they are asked when somebody looks.

use std::time::Duration;

use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, NodeId, Origin};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::{State, Status};
use crate::checks::Checked;
use crate::daemon::Daemon;
use crate::http::via::Question;

/// They are asked at most once in this time, however many ask this node.
const FRESH: Duration = Duration::from_secs(2);
/// How long a status waits for them.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A node of another cell.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct OtherNode {
    pub(super) node: NodeId,
    cell: CellName,
    /// Null if it does not answer, or runs version 0.2.0.
    pub(super) status: Option<Glance>,
}

/// The most important part of a status. It has no values of rows.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Glance {
    state: State,
    is_writer: bool,
    version: String,
    pg_version: String,
    pub(super) problems: Vec<String>,
    /// Its failed checks, and that it is drained.
    pub(super) warnings: Vec<String>,
    /// The links from its peers.
    links: Vec<Link>,
    /// Null if it archives nothing.
    archive: Option<Archive>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GlanceLink")]
struct Link {
    from: String,
    state: super::PeerState,
    lag_bytes: u64,
    lag_seconds: f64,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GlanceArchive")]
struct Archive {
    lag_bytes: u64,
    /// Null if it has no backup that can be restored.
    backup_age_seconds: Option<u64>,
}

impl Glance {
    pub(crate) fn of(status: Status, is_drained: bool) -> Glance {
        let status = status.without_values();
        let drained =
            is_drained.then(|| format!("it is drained; hint: synapsectl node resume {0} --via {0}", status.node));
        let link = |it: super::PeerStatus| Link {
            from: it.node,
            state: it.state,
            lag_bytes: it.lag_bytes,
            lag_seconds: it.lag_seconds,
        };
        Glance {
            state: status.state,
            is_writer: status.writer.is_some_and(|it| it.node == Some(status.node)),
            version: status.version.to_owned(),
            pg_version: status.pg_version,
            problems: status.problems,
            warnings: status
                .checks
                .iter()
                .filter_map(Checked::warning)
                .chain(drained)
                .collect(),
            links: status.peers.into_iter().map(link).collect(),
            archive: status.archive.map(|it| Archive {
                lag_bytes: it.lag_bytes,
                backup_age_seconds: it.backup.age_seconds,
            }),
        }
    }
}

/// What they said last, and when.
#[derive(Debug, Default)]
pub(crate) struct Glances(Mutex<Option<(Instant, Vec<OtherNode>)>>);

impl Glances {
    pub(crate) async fn fresh(&self, daemon: &Daemon) -> Vec<OtherNode> {
        let mut last = self.0.lock().await;
        if let Some((_, nodes)) = last.as_ref().filter(|(at, _)| at.elapsed() < FRESH) {
            return nodes.clone();
        }
        let agreed = daemon.membership.state().unwrap_or_default();
        let others = agreed.cells().filter(|(cell, _)| *cell != daemon.shared.cell());
        let members = others.flat_map(|(cell, members)| members.origins().map(move |member| (cell, member)));
        let asked = Vec::from_iter(members.map(|(cell, member)| ask(daemon, cell, member)));
        let nodes = join_all(asked).await;
        *last = Some((Instant::now(), nodes.clone()));
        nodes
    }
}

async fn ask(daemon: &Daemon, cell: CellName, member: Origin) -> OtherNode {
    let answer = daemon
        .membership
        .request(member, &Question::Glance, ANSWER_TIMEOUT)
        .await;
    OtherNode {
        node: member.node,
        cell,
        status: answer.ok().and_then(|it| it.read().ok()),
    }
}
