//! Requests to a daemon's HTTP API.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use synapse_bin_api::{Reply, Request};
use synapse_engine_sandbox::NodeRecord;
use synapse_wal_types::Lsn;

/// The longest time for one answer. The daemon is on the same machine.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// The address of a daemon's API, and how to use it.
#[derive(Clone, Debug)]
pub(crate) struct Daemon {
    node: String,
    api: String,
    token_file: PathBuf,
}

/// The part of `GET /v1/status` that is used here.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
pub(crate) struct Status {
    pub(crate) state: State,
    /// How far the node has come in joining. `None` once it is a member.
    pub(crate) join: Option<IgnoredAny>,
    pub(crate) slot: Slot,
    /// `None` until the node knows the cluster's mode.
    pub(crate) schema_changes: Option<SchemaChanges>,
}

/// What becomes of a schema change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SchemaChanges {
    Replicate,
    Manual,
}

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    Starting,
    Copying,
    Streaming,
    Degraded,
    Stopped,
}

/// The slot on the daemon's server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Slot {
    /// The journal holds everything before this position durably.
    #[serde(deserialize_with = "lsn")]
    pub(crate) confirmed_lsn: Lsn,
}

fn lsn<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Lsn, D::Error> {
    let text = String::deserialize(deserializer)?;
    text.parse()
        .map_err(|_| serde::de::Error::custom(format!("{text} is no log position")))
}

impl Status {
    /// Whether the node is a member of its cluster and has all rows.
    pub(crate) fn joined(&self) -> bool {
        self.state == State::Streaming && self.join.is_none()
    }
}

impl Daemon {
    pub(crate) fn of(node: &NodeRecord) -> Daemon {
        Daemon {
            node: node.name.clone(),
            api: node.api.clone(),
            token_file: node.token_file.clone(),
        }
    }

    pub(crate) async fn status(&self) -> anyhow::Result<Status> {
        let body = self.ask(Request::get(format!("{}/v1/status", self.api))).await?;
        serde_json::from_str(&body).with_context(|| format!("cannot read the status of {}: {body}", self.node))
    }

    /// What this node calls another one: `alive`, `failed`. `None` if it does not know it.
    pub(crate) async fn says_of(&self, other: &str) -> anyhow::Result<Option<String>> {
        #[derive(Deserialize)]
        struct Members {
            members: Vec<Member>,
        }
        #[derive(Deserialize)]
        struct Member {
            node: String,
            state: String,
        }
        let body = self.ask(Request::get(format!("{}/v1/members", self.api))).await?;
        let members: Members = serde_json::from_str(&body).context("cannot read the members")?;
        let known = members.members.into_iter().find(|member| member.node == other);
        Ok(known.map(|member| member.state))
    }

    /// Pauses (`hold`) or resumes (`resume`) shipping from this node to `to`.
    pub(crate) async fn link(&self, change: &str, to: &str) -> anyhow::Result<()> {
        let token = std::fs::read_to_string(&self.token_file).context("cannot read the API's token")?;
        let url = format!("{}/v1/link/{change}", self.api);
        let body = serde_json::json!({ "from": self.node, "to": to }).to_string();
        self.ask(Request::post(url, body).token(&token)).await.map(|_| ())
    }

    /// The body of the answer. A refusal is an error.
    async fn ask(&self, request: Request) -> anyhow::Result<String> {
        let reply = request.send(ANSWER_MAX).await.and_then(Reply::error_for_status);
        let reply = reply.with_context(|| format!("the daemon of {} on {} did not do it", self.node, self.api))?;
        Ok(reply.body)
    }
}

#[cfg(test)]
mod tests;
