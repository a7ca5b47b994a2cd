//! Questions whose answer is a status: 200 or 503. None of them asks another node or the server.

use std::sync::Arc;

use axum::Json;
use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;
use synapse_shard_endpoint::Endpoint;

use crate::daemon::Daemon;
use crate::status;

#[derive(Serialize, JsonSchema)]
pub(super) struct Ready {
    ready: bool,
    reasons: Vec<String>,
}

type Answer = (StatusCode, Json<Ready>);

pub(super) async fn readyz(daemon: Arc<Daemon>) -> Answer {
    unless(status::not_ready(&daemon))
}

pub(super) async fn writer_port(daemon: Arc<Daemon>) -> Answer {
    of_port(&daemon, Endpoint::why_no_writes)
}

pub(super) async fn reader_port(daemon: Arc<Daemon>) -> Answer {
    of_port(&daemon, Endpoint::why_no_reads)
}

pub(super) async fn writer(daemon: Arc<Daemon>) -> Answer {
    let is_writer = daemon.writer.is_writer();
    unless((!is_writer).then(|| "this node is not the writer".to_owned()))
}

fn of_port(daemon: &Daemon, why_not: fn(&Endpoint) -> Option<String>) -> Answer {
    match daemon.endpoint.as_deref() {
        Some(endpoint) => unless(why_not(endpoint)),
        None => unless(["this node has no endpoint".to_owned()]),
    }
}

/// Yes, unless there is a reason against it.
pub(super) fn unless(reasons: impl IntoIterator<Item = String>) -> Answer {
    let reasons = Vec::from_iter(reasons);
    let ready = reasons.is_empty();
    let code = if ready {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    (code, Json(Ready { ready, reasons }))
}
