//! `?via=NODE` has another member answer a request, also one of another cell. Its API listens on its own machine only, so the
//! request takes the link. This node has checked the token, and records a change. Members trust each other.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::middleware::Next;
use axum::response::Response;
use futures_util::future::BoxFuture;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::{NodeId, Origin};
use synapse_engine_membership::presence::Health;
use synapse_engine_membership::{Malformed, Respondent, Response as Answer, Subject};
use synapse_wal_retry::{Schedule, poll};

use super::failure::{Failure, nothing_here};
use super::routes;
use crate::daemon::Daemon;
use crate::status::Glance;

/// It has to fit into a message between nodes, as JSON.
const BODY_BYTES_MAX: usize = 6 << 20;
/// A comparison may take so long. The link to a node that is lost ends much sooner.
const ANSWER_MAX: Duration = Duration::from_secs(24 * 3_600);
const LINK_POLL: Duration = Duration::from_millis(50);
/// How long a request waits for the link to a member that is not known to be down.
const LINK_MAX: Duration = Duration::from_secs(10);

/// What one node asks of another for an operator. Each names the type of its answer.
#[derive(Serialize, Deserialize)]
pub(crate) enum Question {
    /// `Glance`.
    Glance,
    /// `Answered`. With a body it is a POST.
    Http { uri: String, body: Option<String> },
}

impl synapse_engine_membership::Request for Question {
    const SUBJECT: Subject = Subject::Api;
}

#[derive(Serialize, Deserialize)]
struct Answered {
    status: u16,
    media_type: String,
    body: String,
}

/// The node that a request names, and its other parameters.
pub(super) fn named(request: &Request) -> Option<(&str, Vec<&str>)> {
    let (via, rest): (Vec<_>, Vec<_>) = request.uri().query()?.split('&').partition(|it| it.starts_with("via="));
    Some((via.first()?.strip_prefix("via=")?, rest))
}

/// Tokens and the audit log are the same on all nodes, and need to know the caller.
fn is_served(path: &str) -> bool {
    path.starts_with("/v1/") && !path.starts_with("/v1/token") && !path.starts_with("/v1/audit")
}

pub(super) async fn forward(
    State(daemon): State<Arc<Daemon>>,
    request: Request,
    next: Next,
) -> Result<Response, Failure> {
    let Some((node, rest)) = named(&request) else {
        return Ok(next.run(request).await);
    };
    let (node, path): (NodeId, _) = (node.parse().map_err(Failure::usage)?, request.uri().path());
    if !is_served(path) {
        return Err(Failure::usage(format!("{path} is not asked of another node")).hint("leave --via out"));
    }
    let (uri, changes) = (
        format!("{path}?{}", rest.join("&")),
        request.method().as_str() == "POST",
    );
    let body = text(request.into_body()).await?;
    let body = changes.then_some(body);
    let answered = match daemon
        .membership
        .state()
        .unwrap_or_default()
        .origins()
        .find(|it| it.node == node)
    {
        _ if node == daemon.shared.me.node => answer(daemon, &uri, body).await?,
        Some(member) => {
            await_link(&daemon, member).await;
            let asked = daemon
                .membership
                .request(member, &Question::Http { uri, body }, ANSWER_MAX)
                .await;
            let hint = "`synapsectl status` shows who answers";
            let asked = asked.map_err(|error| Failure::unreachable(format!("{node}: {error}")).hint(hint))?;
            asked.read().map_err(Failure::unreachable)?
        }
        None => return Err(Failure::unknown(format!("{node} is no member of the cluster"))),
    };
    let response = Response::builder()
        .status(answered.status)
        .header(CONTENT_TYPE, answered.media_type);
    response.body(answered.body.into()).map_err(Failure::unreachable)
}

/// After a restart of either node, the other takes a moment to dial again.
async fn await_link(daemon: &Daemon, member: Origin) {
    let is_settled = || async {
        let membership = &daemon.membership;
        membership.post.linked().contains(&member) || membership.health().get(&member.node) == Some(&Health::Failed)
    };
    poll("a link", Schedule::every(LINK_POLL).within(LINK_MAX), is_settled).await;
}

async fn answer(daemon: Arc<Daemon>, uri: &str, body: Option<String>) -> Result<Answered, Failure> {
    let served = routes().into_iter().filter(|route| is_served(route.path));
    let router = served.fold(Router::new(), |router, route| router.route(route.path, route.serves));
    let router = TowerToHyperService::new(router.fallback(nothing_here).with_state::<()>(daemon));
    let request = Request::builder()
        .uri(uri)
        .method(if body.is_some() { "POST" } else { "GET" });
    let request = request
        .header(CONTENT_TYPE, "application/json")
        .body(Body::from(body.unwrap_or_default()));
    let Ok(response) = router.call(request.map_err(Failure::usage)?).await;
    let media_type = response.headers().get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
    Ok(Answered {
        status: response.status().as_u16(),
        media_type: media_type.unwrap_or("text/plain").to_owned(),
        body: text(response.into_body()).await?,
    })
}

async fn text(body: Body) -> Result<String, Failure> {
    let too_large = |error| Failure::refused(error).hint("run this on that node itself");
    let bytes = to_bytes(body, BODY_BYTES_MAX).await.map_err(too_large)?;
    String::from_utf8(bytes.into()).map_err(Failure::usage)
}

impl Respondent for Daemon {
    type Request = Question;
    type Error = String;

    fn answer(
        self: Arc<Self>,
        from: Origin,
        question: Result<Question, Malformed>,
    ) -> BoxFuture<'static, Result<Answer<Question>, String>> {
        Box::pin(async move {
            if self
                .membership
                .state()
                .is_none_or(|it| it.origins().all(|member| member != from))
            {
                return Err(format!("it does not know the member {from}"));
            }
            match question.map_err(|why| format!("it cannot read the request: {why}"))? {
                Question::Glance => {
                    let is_drained = *self.membership.drained().borrow();
                    Ok(Answer::of(&Glance::of(super::queries::built(self).await, is_drained)))
                }
                Question::Http { uri, body } => {
                    let answered = answer(self, &uri, body).await;
                    answered
                        .map(|it| Answer::of(&it))
                        .map_err(|failure| failure.document()["error"].to_string())
                }
            }
        })
    }
}
