//! Who may call which route, and the audit entry of each change.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::middleware::Next;
use axum::response::Response;
use futures_util::{StreamExt, stream};
use serde_json::{Map, Value, json};
use synapse_engine_audit::{Act, Audit, Outcome};

use super::failure::Failure;
use super::token;
use crate::daemon::Daemon;
use crate::tokens::{PREFIX, Scope};

/// The changes that the scope `operate` may make. All others need `admin`.
const OPERATE: [&str; 13] = [
    "/v1/apply/retry",
    "/v1/audit/restore",
    "/v1/backup",
    "/v1/cells/point",
    "/v1/link/hold",
    "/v1/link/resume",
    "/v1/node/drain",
    "/v1/node/resume",
    "/v1/shards/cancel",
    "/v1/shards/move",
    "/v1/shards/pause",
    "/v1/shards/rebalance",
    "/v1/writer/move",
];
/// The questions that always need a token.
const GUARDED: [(&str, Scope); 4] = [
    ("/v1/token", Scope::Read),
    ("/v1/audit", Scope::Read),
    ("/v1/audit/verify", Scope::Read),
    ("/v1/tokens", Scope::Admin),
];
/// Those that never do. Probes and load balancers have none.
const OPEN: [&str; 5] = [
    "/healthz",
    "/readyz",
    "/check/writer-port",
    "/check/reader-port",
    "/check/writer",
];
/// The fields of requests that are recorded. Others may be a key or a row.
const RECORDED: &str = "at capacity cell certificate change commit confirm force foreign_keys from full function id name node nodes \
    paused policy publications region replace_local rows scope shards stage table tables to txn";
/// The limit that axum's `Json` has too.
const BODY_BYTES_MAX: usize = 2 << 20;

/// What a route needs. `None` if anybody on this machine may call it.
pub(super) fn needed(path: &str, changes: bool) -> Option<Scope> {
    match changes {
        true if OPERATE.contains(&path) => Some(Scope::Operate),
        true => Some(Scope::Admin),
        false => GUARDED.iter().find(|it| it.0 == path).map(|it| it.1),
    }
}

/// A named token is checked also where none is needed, so that its owner notices when it is revoked.
pub(super) async fn question(
    State(daemon): State<Arc<Daemon>>,
    mut request: Request,
    next: Next,
) -> Result<Response, Failure> {
    let needed = needed(request.uri().path(), false);
    let is_closed = daemon.shared.config.api.require_token && !OPEN.contains(&request.uri().path());
    let given = token::given(request.headers());
    if needed.is_some() || given.starts_with(PREFIX) || is_closed && !given.is_empty() {
        admit(&daemon, &mut request, needed).await?;
    } else if is_closed {
        // This is not recorded, because `synapsectl` first asks without its token.
        let failure = Failure::token("this node's API needs a token for reading too");
        return Err(failure.hint("give --token-file, or set $SYNAPSE_TOKEN_FILE"));
    }
    Ok(next.run(request).await)
}

/// A change begins only once it is recorded.
pub(super) async fn change(
    State(daemon): State<Arc<Daemon>>,
    mut request: Request,
    next: Next,
) -> Result<Response, Failure> {
    let needed = needed(request.uri().path(), true);
    let mut act = admit(&daemon, &mut request, needed).await?;
    let via = super::via::named(&request).map(|(node, _)| ("via".to_owned(), Value::from(node)));
    let (head, body) = request.into_parts();
    let body = to_bytes(body, BODY_BYTES_MAX).await.map_err(Failure::usage)?;
    let mut fields: Map<String, Value> = serde_json::from_slice(&body).unwrap_or_default();
    fields.retain(|name, value| !value.is_null() && RECORDED.split(' ').any(|it| it == name));
    fields.extend(via);
    act.detail = fields.into();
    let log = daemon.auditor.log.clone();
    let recorded = log.record(act.clone()).await;
    recorded.map_err(|error| Failure::refused(format!("nothing was done, because it cannot be recorded: {error}")))?;
    let mut ending = Ending {
        log,
        act: act.ended(Outcome::Unknown),
    };
    let response = next.run(Request::from_parts(head, body.into())).await;
    if response
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|it| it == "application/x-ndjson")
    {
        return Ok(response.map(|body| ending.after_lines(body)));
    }
    ending.end(match response.status() {
        status if status.is_success() => Outcome::Done,
        status if status.is_client_error() => Outcome::Refused,
        _ => Outcome::Failed,
    });
    Ok(response)
}

async fn admit(daemon: &Daemon, request: &mut Request, needed: Option<Scope>) -> Result<Act, Failure> {
    let path = request.uri().path().trim_start_matches("/v1");
    let mut act = Act {
        who: "unknown".to_owned(),
        from: request
            .extensions()
            .get::<ConnectInfo<SocketAddr>>()
            .map(|it| it.0.to_string()),
        what: format!("api{}", path.replace('/', ".")),
        detail: json!({}),
        outcome: Outcome::Begun,
    };
    let admitted = token::caller(daemon, token::given(request.headers()))
        .await
        .and_then(|caller| {
            act.who = format!("token:{}", caller.name);
            match needed.filter(|needed| *needed > caller.scope) {
                Some(needed) => {
                    let why = format!(
                        "the token {} has the scope {}, and this needs {needed}",
                        caller.name, caller.scope
                    );
                    Err(Failure::forbidden(why).hint("give another one with --token-file"))
                }
                None => Ok(caller),
            }
        });
    match admitted {
        Ok(caller) => drop(request.extensions_mut().insert(caller)),
        Err(failure) => {
            // All refusals share one name, and so one rate.
            daemon.auditor.log.note_refusal(Act {
                what: "api.refused".to_owned(),
                detail: json!({ "path": request.uri().path() }),
                ..act.ended(Outcome::Refused)
            });
            return Err(failure);
        }
    }
    Ok(act)
}

/// Notes the outcome, also when the client leaves first.
struct Ending {
    log: Audit,
    act: Act,
}

impl Ending {
    fn end(&mut self, outcome: Outcome) {
        self.act.outcome = outcome;
    }

    /// The last line says how it has ended.
    fn after_lines(self, body: Body) -> Body {
        let lines = stream::unfold((body.into_data_stream(), self), async |(mut lines, mut ending)| {
            let line = lines.next().await?;
            match &line {
                Ok(line) if line.starts_with(br#"{"failed""#) => ending.end(Outcome::Failed),
                Ok(line) if line.starts_with(br#"{"done""#) => ending.end(Outcome::Done),
                Ok(_) | Err(_) => {}
            }
            Some((line, (lines, ending)))
        });
        Body::from_stream(lines)
    }
}

impl Drop for Ending {
    fn drop(&mut self) {
        self.log.note(self.act.clone());
    }
}
