//! Comparisons and repairs. The answer is one document, or is streamed line by line.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use futures_util::stream;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use synapse_engine_compare::repair::{self, By, RepairError, Repaired};
use synapse_engine_compare::verify::tell::{Event, Tell};
use synapse_engine_compare::verify::{self, Verdict, VerifyError, VerifyRequest};
use synapse_engine_identity::NodeId;
use synapse_engine_join::only_on;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::failure::Failure;
use crate::daemon::Daemon;

/// How an answer is given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Form {
    /// One document at the end.
    #[default]
    Whole,
    /// Lines of JSON as they come: `progress`, `table`, and at last `done` or `failed`.
    Followed,
}

/// `?table=a&table=b` names the tables; without any, every table is compared. `&after=a` starts behind that table.
/// `&follow=true` streams the answer as lines.
pub(super) async fn verify(daemon: Arc<Daemon>, query: Vec<(String, String)>) -> Result<Response, Failure> {
    let (wanted, form) = read(query)?;
    let (tell, events) = Tell::channel();
    let work: Work<(bool, Vec<String>)> = Box::pin(async move {
        let equal = unless_stopped(&daemon, verify::verify(&daemon.shared, &wanted, &tell)).await?;
        if equal {
            crate::checks::repeat_failed_comparison(&daemon, daemon.shared.cell()).await;
        }
        let mut unreplicated = Vec::new();
        if wanted.tables.is_empty() && daemon.shared.peers_expected() > 0 {
            for node in daemon.shared.nodes() {
                unreplicated.extend(only_on(&daemon.shared, node).await.map_err(VerifyError::Ask)?);
            }
        }
        Ok((equal && unreplicated.is_empty(), unreplicated))
    });
    match form {
        Form::Followed => {
            let done = |(equal, unreplicated)| json!({ "equal": equal, "unreplicated": unreplicated });
            Ok(followed(work, events, done))
        }
        Form::Whole => {
            let ((equal, unreplicated), tables) = whole(work, events).await?;
            Ok(Json(Verdict {
                equal,
                tables,
                unreplicated,
            })
            .into_response())
        }
    }
}

/// The request for a repair.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Asked {
    #[serde(default)]
    tables: Vec<String>,
    /// The node whose rows all nodes are to get.
    from: Option<NodeId>,
    /// Instead of `from`: each row is chosen by the conflict policy.
    #[serde(default)]
    by_policy: bool,
    #[serde(default)]
    confirm: bool,
    after: Option<String>,
    #[serde(default)]
    follow: bool,
}

/// The whole answer to a repair.
#[derive(Serialize, JsonSchema)]
pub(super) struct Answered {
    equal: bool,
    confirmed: bool,
    tables: Vec<Box<RawValue>>,
}

/// Repairs rows that differ, or reports what it would do.
pub(super) async fn repair(daemon: Arc<Daemon>, asked: Asked) -> Result<Response, Failure> {
    let by = match (asked.from, asked.by_policy) {
        (Some(node), false) => By::Node(node),
        (None, true) => By::Policy,
        (None, false) => return Err(Failure::usage("one of from and by_policy is required")),
        (Some(_), true) => return Err(Failure::usage("from and by_policy exclude each other")),
    };
    let wanted = repair::RepairRequest {
        compare: VerifyRequest {
            tables: asked.tables,
            after: asked.after,
        },
        by,
        consent: if asked.confirm {
            repair::Consent::Given
        } else {
            repair::Consent::Missing
        },
    };
    let (tell, events) = Tell::channel();
    let work: Work<Repaired> =
        Box::pin(async move { unless_stopped(&daemon, repair::repair(&daemon.shared, &wanted, &tell)).await });
    if asked.follow {
        return Ok(followed(work, events, |done| json!(done)));
    }
    let (Repaired { equal, confirmed }, tables) = whole(work, events).await?;
    let answered = Answered {
        equal,
        confirmed,
        tables,
    };
    Ok(Json(answered).into_response())
}

/// A comparison may take hours, and a daemon that is stopped does not wait for it.
async fn unless_stopped<T, E: Into<Failure>>(
    daemon: &Daemon,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, Failure> {
    match daemon.shared.shutdown.run_until_cancelled(work).await {
        Some(done) => done.map_err(Into::into),
        None => Err(Failure::unreachable("the daemon is being stopped").hint("continue once it has started again")),
    }
}

type Work<T> = BoxFuture<'static, Result<T, Failure>>;

/// Does the work and collects the tables' results.
async fn whole<T>(work: Work<T>, mut events: mpsc::Receiver<Event>) -> Result<(T, Vec<Box<RawValue>>), Failure> {
    let gather = async {
        let mut tables = Vec::new();
        while let Some(event) = events.recv().await {
            match event {
                Event::Table(table) => tables.push(table),
                Event::Progress(_) => {}
            }
        }
        tables
    };
    let (done, tables) = tokio::join!(work, gather);
    Ok((done?, tables))
}

/// Streams the events as lines while the work is done. If the connection ends, the work ends too.
fn followed<T: Send + 'static>(
    work: Work<T>,
    mut events: mpsc::Receiver<Event>,
    done: impl FnOnce(T) -> serde_json::Value + Send + 'static,
) -> Response {
    let (lines, given) = mpsc::channel::<Bytes>(1);
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        let told = async {
            while let Some(event) = events.recv().await {
                if lines.send(line(&event)).await.is_err() {
                    return;
                }
            }
        };
        let (ended, ()) = tokio::join!(work, told);
        let last = match ended {
            Ok(value) => json!({ "done": done(value) }),
            Err(failure) => json!({ "failed": failure.document() }),
        };
        // An error means that the asker is gone and nobody reads the end.
        let _ = lines.send(line(&last)).await;
    });
    // When the stream is dropped, the tasks are dropped too, which aborts them.
    let lines = stream::unfold((given, tasks), |(mut given, tasks)| async move {
        let line = given.recv().await?;
        Some((Ok::<_, Infallible>(line), (given, tasks)))
    });
    ([(CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response()
}

fn line(value: &impl Serialize) -> Bytes {
    let mut line = serde_json::to_vec(value).expect("events are plain data");
    line.push(b'\n');
    Bytes::from(line)
}

fn read(query: Vec<(String, String)>) -> Result<(VerifyRequest, Form), Failure> {
    let (mut wanted, mut form) = (VerifyRequest::default(), Form::default());
    for (key, value) in query {
        match (key.as_str(), value.as_str()) {
            ("table", _) => wanted.tables.push(value),
            ("after", _) => wanted.after = Some(value),
            ("follow", "true") => form = Form::Followed,
            ("follow", "false") => form = Form::Whole,
            ("follow", _) => return Err(Failure::usage(format!("follow={value}: expected true or false"))),
            _ => {
                let text = format!("unknown parameter {key:?}: expected table, after or follow");
                return Err(Failure::usage(text));
            }
        }
    }
    Ok((wanted, form))
}

impl From<VerifyError> for Failure {
    fn from(error: VerifyError) -> Self {
        let text = error.to_string();
        match error {
            VerifyError::Ask(error) => Failure::from(error),
            VerifyError::Missing { .. } => {
                Failure::unreachable(text).hint("verify compares all nodes: start the others first")
            }
            VerifyError::UnknownTable { .. } => Failure::unknown(text).hint("`synapsectl table list` names them"),
            VerifyError::Unsettled { .. } => Failure::timed_out(text).hint("verify again when less is written"),
        }
    }
}

impl From<RepairError> for Failure {
    fn from(error: RepairError) -> Self {
        let text = error.to_string();
        match error {
            RepairError::Verify(error) => Failure::from(error),
            RepairError::UnknownNode { .. } => Failure::unknown(text).hint("`synapsectl status` names the peers"),
            RepairError::Refused { hint, .. } => Failure::refused(text).hint(hint),
            RepairError::Rows { .. } => {
                Failure::unreachable(text).hint("none of these rows was changed; earlier repairs are kept")
            }
        }
    }
}

#[cfg(test)]
mod tests;
