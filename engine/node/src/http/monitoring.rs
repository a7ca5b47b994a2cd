//! The second address, `[api] metrics-listen`. It may be on a network, so it changes nothing and shows no rows.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use axum::{Json, Router};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use synapse_engine_transport::Keys;
use synapse_shard_endpoint::Endpoint;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::failure::Failure;
use super::{metrics, queries, readiness, routes};
use crate::daemon::Daemon;
use crate::status::Status;

/// The routes of the first address that this one has too.
pub(super) const SHARED: [&str; 7] = [
    "/",
    "/healthz",
    "/readyz",
    "/check/writer-port",
    "/check/reader-port",
    "/check/writer",
    "/metrics",
];
/// Further connections wait in the kernel's queue. Strangers cannot use up the daemon's file descriptors.
const CONNECTIONS_MAX: usize = 128;
/// How long a client may take to send its request.
const REQUEST_MAX: Duration = Duration::from_secs(5);
/// How long a connection lives. It carries one request.
const CONNECTION_MAX: Duration = Duration::from_secs(30);
/// The largest request, in bytes. Cookies of other programs on the same host fit.
const REQUEST_BYTES_MAX: usize = 32 << 10;

/// Answers until it is dropped.
pub(super) async fn serve(daemon: Arc<Daemon>, listener: TcpListener) {
    let shared = routes().into_iter().filter(|route| SHARED.contains(&route.path));
    let router = shared
        .fold(Router::new(), |router, route| router.route(route.path, route.serves))
        .route("/v1/status", get(status))
        .fallback(async || {
            Failure::unknown("this address serves monitoring only").hint("ask [api] listen, on the node itself")
        })
        .with_state(daemon);
    serve_routes(router, listener).await;
}

/// The same address of an endpoint that has no node.
pub(crate) async fn serve_endpoint(endpoint: Arc<Endpoint>, keys: Arc<Keys>, listener: TcpListener) {
    let ready = async |State(endpoint): State<Arc<Endpoint>>| match endpoint.not_ready() {
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, why + "\n"),
        None => (StatusCode::OK, "ok\n".to_owned()),
    };
    let metrics = move |State(endpoint): State<Arc<Endpoint>>| {
        let page = metrics::of_standalone(&endpoint, &keys);
        std::future::ready(([(CONTENT_TYPE, metrics::FORMAT)], page))
    };
    let writer_port = async |State(endpoint): State<Arc<Endpoint>>| readiness::unless(endpoint.why_no_writes());
    let reader_port = async |State(endpoint): State<Arc<Endpoint>>| readiness::unless(endpoint.why_no_reads());
    let writer = async || readiness::unless(["this endpoint has no server".to_owned()]);
    let router = Router::new()
        .route("/healthz", get("ok\n"))
        .route("/readyz", get(ready))
        .route("/check/writer-port", get(writer_port))
        .route("/check/reader-port", get(reader_port))
        .route("/check/writer", get(writer))
        .route("/metrics", get(metrics));
    serve_routes(router.with_state(endpoint), listener).await;
}

async fn serve_routes(router: Router, mut listener: TcpListener) {
    let mut http = http1::Builder::new();
    http.keep_alive(false)
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_MAX)
        .max_buf_size(REQUEST_BYTES_MAX);
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            // How a connection has ended concerns its client only.
            Some(_) = connections.join_next() => {}
            (socket, _) = axum::serve::Listener::accept(&mut listener), if connections.len() < CONNECTIONS_MAX => {
                let served = http.serve_connection(TokioIo::new(socket), TowerToHyperService::new(router.clone()));
                connections.spawn(tokio::time::timeout(CONNECTION_MAX, served));
            }
        }
    }
}

async fn status(State(daemon): State<Arc<Daemon>>) -> Json<Status> {
    queries::status(daemon, queries::StatusQuery { values: Some(false) }).await
}
