//! Streamable HTTP, behind a token and checks of `Host` and `Origin`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use ring::digest::{SHA256, digest};
use rmcp::transport::streamable_http_server::session::never::NeverSessionManager;
use rmcp::transport::{StreamableHttpServerConfig, StreamableHttpService};
use tokio::net::TcpListener;

use crate::server::REQUEST_BYTES_MAX;
use crate::{Error, Server};

const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "[::1]"];
/// A shorter one can be guessed.
const TOKEN_CHARS_MIN: usize = 16;

/// Where it listens, and for whom.
#[derive(Clone, Debug)]
pub struct Http {
    /// The address.
    pub listen: SocketAddr,
    /// The file with the clients' bearer token. It is read for each request.
    pub token_file: PathBuf,
    /// The names under which it is reached, besides those of loopback.
    pub hosts: Vec<String>,
    /// The web pages that may call it, besides those on loopback.
    pub origins: Vec<String>,
}

impl Http {
    /// Serves `/mcp` for good, and tells `listens` its address first. It keeps no sessions.
    ///
    /// # Errors
    /// If there is no good token, or the address is taken.
    pub async fn serve(self, server: Server, listens: impl FnOnce(SocketAddr)) -> Result<(), Error> {
        token(&self.token_file).await?;
        let hosts = LOOPBACK
            .map(str::to_owned)
            .into_iter()
            .chain([self.listen.ip().to_string()]);
        let origins = LOOPBACK.map(|host| format!("http://{host}:*")).into_iter();
        let config = StreamableHttpServerConfig::default()
            .with_legacy_session_mode(false)
            .with_json_response(true)
            .with_max_request_body_bytes(REQUEST_BYTES_MAX)
            .with_allowed_hosts(hosts.chain(self.hosts))
            .with_allowed_origins(origins.chain(self.origins));
        let service = StreamableHttpService::new(
            move || Ok(server.clone()),
            Arc::new(NeverSessionManager::default()),
            config,
        );
        let router = Router::new().route_service("/mcp", service);
        let router = router.layer(from_fn_with_state(Arc::from(self.token_file), require_token));
        let failed = |error| {
            Error::Refused(format!(
                "cannot listen on {}: {error}; hint: choose a free port",
                self.listen
            ))
        };
        let listener = TcpListener::bind(self.listen).await.map_err(failed)?;
        listens(listener.local_addr().map_err(failed)?);
        axum::serve(listener, router).await.map_err(failed)
    }
}

async fn token(file: &Path) -> Result<String, Error> {
    let unusable = |why: String| Error::Refused(format!("{} {why}; hint: openssl rand -hex 32 >FILE", file.display()));
    let text = tokio::fs::read_to_string(file).await;
    let text = text.map_err(|error| unusable(format!("cannot be read: {error}")))?;
    let token = text.trim_start_matches('\u{feff}').trim();
    match token.len() < TOKEN_CHARS_MIN {
        true => Err(unusable(format!(
            "has no token of at least {TOKEN_CHARS_MIN} characters"
        ))),
        false => Ok(token.to_owned()),
    }
}

/// It compares digests, so the time says nothing of the token.
async fn require_token(State(file): State<Arc<Path>>, request: Request, next: Next) -> Response {
    let given = request.headers().get(header::AUTHORIZATION);
    let given = given.and_then(|it| it.to_str().ok()?.split_once(' '));
    let given = given
        .filter(|it| it.0.eq_ignore_ascii_case("bearer"))
        .unwrap_or_default()
        .1;
    let [given, wanted] = match token(&file).await {
        Ok(wanted) => [given.trim(), &wanted].map(|it| digest(&SHA256, it.as_bytes())),
        Err(error) => {
            tracing::error!(%error, "no client is served");
            return (StatusCode::SERVICE_UNAVAILABLE, "the server cannot read its token\n").into_response();
        }
    };
    if given.as_ref() != wanted.as_ref() {
        let why = "this request needs the header `Authorization: Bearer TOKEN`\n";
        return (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Bearer")], why).into_response();
    }
    next.run(request).await
}
