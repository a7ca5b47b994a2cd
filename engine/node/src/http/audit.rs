//! The audit logs of all nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_audit::{Entry, Filter, Outcome, Verdict};
use synapse_engine_identity::NodeId;

use super::failure::Failure;
use crate::audit::{ANSWER_TIMEOUT, AuditError, Question};
use crate::daemon::Daemon;

const LIMIT: usize = 100;
/// So many of the largest entries fit into one message between nodes.
const LIMIT_MAX: usize = 2000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Wanted {
    since: Option<String>,
    before: Option<String>,
    who: Option<String>,
    what: Option<String>,
    limit: Option<usize>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct AuditEntries {
    /// The oldest first, by the clocks of their nodes.
    entries: Vec<Entry>,
    /// Whether there are older ones.
    more: bool,
    /// The nodes whose entries are missing, each with the reason.
    unread: BTreeMap<NodeId, String>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct AuditVerdicts {
    nodes: BTreeMap<NodeId, Verdict>,
    /// The nodes that were not checked, each with the reason.
    unread: BTreeMap<NodeId, String>,
}

/// A step of `synapsectl table restore`, which writes by SQL.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RestoreStep {
    table: String,
    /// The moment of the old rows, unless they come from a server.
    at: Option<String>,
    stage: Outcome,
    /// How many it has written.
    rows: Option<u64>,
}

pub(crate) async fn list(daemon: Arc<Daemon>, wanted: Wanted) -> Result<Json<AuditEntries>, Failure> {
    let limit = Some(wanted.limit.unwrap_or(LIMIT)).filter(|it| (1..=LIMIT_MAX).contains(it));
    let limit = limit.ok_or_else(|| {
        Failure::usage(format!("the limit is 1 to {LIMIT_MAX}")).hint("go further back with `before`")
    })?;
    let filter = Filter {
        since: wanted.since.map(time).transpose()?,
        before: wanted.before.map(time).transpose()?,
        who: wanted.who,
        what: wanted.what,
        limit: limit + 1,
    };
    let as_json = serde_json::to_vec(&filter).expect("plain data");
    let (nodes, endpoints) = tokio::join!(
        daemon.auditor.ask_all(Question::List(filter)),
        daemon.writer.endpoint_logs.list(as_json, ANSWER_TIMEOUT)
    );
    let (nodes, mut unread) = split::<Vec<Entry>>(nodes);
    let mut entries = Vec::from_iter(nodes.into_values().flatten());
    for (endpoint, answer) in endpoints {
        let read = |it: Vec<u8>| serde_json::from_slice::<Vec<Entry>>(&it).map_err(|error| error.to_string());
        match answer.and_then(read) {
            Ok(more) => entries.extend(more),
            Err(why) => unread.extend([(endpoint, why)]),
        }
    }
    entries.sort_by(|a, b| (&a.time, a.number).cmp(&(&b.time, b.number)));
    let more = entries.drain(..entries.len().saturating_sub(limit)).len() > 0;
    Ok(Json(AuditEntries { entries, more, unread }))
}

pub(crate) async fn verify(daemon: Arc<Daemon>) -> Json<AuditVerdicts> {
    let (nodes, unread) = split(daemon.auditor.ask_all(Question::Verify(None)).await);
    Json(AuditVerdicts { nodes, unread })
}

/// The entry that each change gets is all that it does.
pub(crate) async fn restore(_: Arc<Daemon>, step: RestoreStep) -> Json<RestoreStep> {
    Json(step)
}

/// In the form of the entries, which sorts as text. A duration goes back from now.
fn time(text: String) -> Result<String, Failure> {
    let ago = humantime::parse_duration(&text).ok().map(|ago| {
        let then = std::time::SystemTime::now().checked_sub(ago);
        then.unwrap_or(std::time::UNIX_EPOCH).max(std::time::UNIX_EPOCH)
    });
    let time = ago.or_else(|| humantime::parse_rfc3339_weak(&text).ok());
    let wrong = || {
        Failure::usage(format!("{text:?} is no time"))
            .hint("write 2h for two hours ago, or 2026-12-30T03:00:00Z in UTC")
    };
    Ok(humantime::format_rfc3339_micros(time.ok_or_else(wrong)?).to_string())
}

fn split<T>(answers: BTreeMap<NodeId, Result<T, AuditError>>) -> (BTreeMap<NodeId, T>, BTreeMap<NodeId, String>) {
    let (mut read, mut unread) = (BTreeMap::new(), BTreeMap::new());
    for (node, answer) in answers {
        match answer {
            Ok(answer) => read.extend([(node, answer)]),
            Err(why) => unread.extend([(node, why.to_string())]),
        }
    }
    (read, unread)
}
