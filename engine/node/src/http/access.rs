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
/// Who may ask each question. One that is missing here needs the scope `admin`, and fails a test.
pub(super) const QUESTIONS: [(&str, Readers); 35] = [
    ("/healthz", Readers::Probes),
    ("/readyz", Readers::Probes),
    ("/check/writer-port", Readers::Probes),
    ("/check/reader-port", Readers::Probes),
    ("/check/writer", Readers::Probes),
    ("/", Readers::Anybody),
    ("/metrics", Readers::Anybody),
    ("/v1/backup", Readers::Anybody),
    ("/v1/backups", Readers::Anybody),
    ("/v1/cells/parts", Readers::Anybody),
    ("/v1/cells/waits", Readers::Anybody),
    ("/v1/certificates", Readers::Anybody),
    ("/v1/certificates/ca", Readers::Anybody),
    ("/v1/conflicts/stats", Readers::Anybody),
    ("/v1/feeds", Readers::Anybody),
    ("/v1/members", Readers::Anybody),
    ("/v1/raft", Readers::Anybody),
    ("/v1/shards", Readers::Anybody),
    ("/v1/shards/homes", Readers::Anybody),
    ("/v1/shards/of", Readers::Anybody),
    ("/v1/tables", Readers::Anybody),
    ("/v1/wait", Readers::Anybody),
    ("/v1/writer", Readers::Anybody),
    ("/v1/status", Readers::AnybodyWithoutValues),
    // Rows, or their keys.
    ("/v1/apply", Readers::Token(Scope::Read)),
    ("/v1/cells/verify", Readers::Token(Scope::Read)),
    ("/v1/conflicts", Readers::Token(Scope::Read)),
    ("/v1/verify", Readers::Token(Scope::Read)),
    // The server's message about a move that has failed may quote a row.
    ("/v1/cells", Readers::Token(Scope::Read)),
    ("/v1/shards/rebalancing", Readers::Token(Scope::Read)),
    // Texts of statements, and the settings of roles.
    ("/v1/schema/diff", Readers::Token(Scope::Read)),
    ("/v1/audit", Readers::Token(Scope::Read)),
    ("/v1/audit/verify", Readers::Token(Scope::Read)),
    ("/v1/token", Readers::Token(Scope::Read)),
    ("/v1/tokens", Readers::Token(Scope::Admin)),
];
/// The fields of requests that are recorded. Others may be a key or a row.
const RECORDED: &str = "at capacity cell certificate change commit confirm force foreign_keys from full function id name node nodes \
    paused policy publications region replace_local rows scope shards stage table tables to txn";
/// The limit that axum's `Json` has too.
const BODY_BYTES_MAX: usize = 2 << 20;

/// Who gets the answer to a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Readers {
    /// Anybody, also with `require-token`. Probes and load balancers have none.
    Probes,
    /// Anybody on this machine. It has names, counts and positions, and no value of a row, statement or secret.
    Anybody,
    /// The same with the parameter `values=false`, which each request without a token gets.
    AnybodyWithoutValues,
    Token(Scope),
}

pub(super) fn readers(path: &str) -> Readers {
    let declared = QUESTIONS.iter().find(|it| it.0 == path);
    declared.map_or(Readers::Token(Scope::Admin), |it| it.1)
}

/// What a route needs. `None` if anybody on this machine may call it.
pub(super) fn needed(path: &str, changes: bool) -> Option<Scope> {
    match (changes, readers(path)) {
        (true, _) if OPERATE.contains(&path) => Some(Scope::Operate),
        (true, _) => Some(Scope::Admin),
        (false, Readers::Token(scope)) => Some(scope),
        (false, Readers::Probes | Readers::Anybody | Readers::AnybodyWithoutValues) => None,
    }
}

/// A named token is checked also where none is needed, so that its owner notices when it is revoked.
pub(super) async fn question(
    State(daemon): State<Arc<Daemon>>,
    mut request: Request,
    next: Next,
) -> Result<Response, Failure> {
    let (readers, needed) = (readers(request.uri().path()), needed(request.uri().path(), false));
    let is_closed = needed.is_some() || daemon.shared.config.api.require_token && readers != Readers::Probes;
    let given = token::given(request.headers());
    let is_about_access = ["/v1/token", "/v1/audit"]
        .iter()
        .any(|it| request.uri().path().starts_with(it));
    if is_closed && given.is_empty() && !is_about_access {
        // This is not recorded, because `synapsectl` first asks for all else without its token.
        let failure = Failure::token(match needed {
            Some(_) => "this request needs a token",
            None => "this node's API needs a token for reading too",
        });
        return Err(failure.hint("give --token-file or --config, or set $SYNAPSE_TOKEN_FILE"));
    } else if is_closed || given.starts_with(PREFIX) {
        admit(&daemon, &mut request, needed).await?;
    } else if readers == Readers::AnybodyWithoutValues && token::caller(&daemon, given).await.is_err() {
        let via = super::via::named(&request).map(|(node, _)| format!("&via={node}"));
        let without = format!("{}?values=false{}", request.uri().path(), via.unwrap_or_default());
        *request.uri_mut() = without.parse().map_err(Failure::usage)?;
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
