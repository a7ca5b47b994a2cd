//! The HTTP API on loopback. `access` says which routes need a token.

mod access;
mod audit;
mod backups;
mod certificates;
mod check;
mod conflicts;
mod failure;
mod feeds;
mod host;
mod join;
mod links;
mod members;
mod metrics;
pub(crate) mod monitoring;
mod moves;
mod only_here;
mod page;
mod policies;
mod queries;
mod readiness;
mod routes;
mod shards;
mod stops;
mod token;
mod vacancies;
mod verify;
pub(crate) mod via;
mod writer;

use std::future::IntoFuture;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::middleware::{from_fn, from_fn_with_state};
use axum::{Json, Router};
use futures_util::future::OptionFuture;
use synapse_engine_context::error::Error;
use tokio::net::TcpListener;

use crate::daemon::Daemon;
use routes::{Route, ask, change, document, get, given};

/// Answers requests until the daemon stops. Requests in progress are finished first.
///
/// # Errors
/// When the listener fails.
pub(crate) async fn run(
    daemon: Arc<Daemon>,
    listener: TcpListener,
    monitoring: Option<TcpListener>,
) -> Result<(), Error> {
    let shared = &daemon.shared;
    let stopping = shared.shutdown.clone().cancelled_owned();
    // A bare router would be copied for each connection.
    let serving = axum::serve(
        listener,
        router(Arc::clone(&daemon)).into_make_service_with_connect_info::<SocketAddr>(),
    )
    .with_graceful_shutdown(stopping)
    .into_future();
    let monitoring = OptionFuture::from(monitoring.map(|listener| monitoring::serve(Arc::clone(&daemon), listener)));
    let monitoring = shared.shutdown.run_until_cancelled(monitoring);
    let (served, ..) = tokio::join!(serving, monitoring, daemon.slot.run(shared));
    served.map_err(Error::file("serve HTTP for", &shared.config.node.data_dir))
}

fn router(daemon: Arc<Daemon>) -> Router {
    let document = document(&routes());
    let (changes, questions): (Vec<Route>, Vec<Route>) = routes().into_iter().partition(|route| route.changes);
    let serve = |router: Router<Arc<Daemon>>, route: Route| router.route(route.path, route.serves);
    let forward = || from_fn_with_state(Arc::clone(&daemon), via::forward);
    let changes = changes.into_iter().fold(Router::new(), serve).layer(forward());
    questions
        .into_iter()
        .fold(Router::new(), serve)
        .layer(forward())
        .layer(from_fn_with_state(Arc::clone(&daemon), access::question))
        .merge(changes.layer(from_fn_with_state(Arc::clone(&daemon), access::change)))
        .route("/v1/openapi.json", axum::routing::get(async || Json(document)))
        .fallback(failure::nothing_here)
        .layer(from_fn(host::require))
        .with_state(daemon)
}

/// All that is served. `docs/reference/http.md` has the same list.
fn routes() -> Vec<Route> {
    let parts = [
        about_the_node(),
        about_the_data(),
        changes_of_the_cluster(),
        changes_of_the_data(),
        of_backups(),
        of_the_writer(),
        of_feeds(),
        of_shards(),
        of_access(),
    ];
    parts.into_iter().flatten().collect()
}

fn about_the_node() -> Vec<Route> {
    vec![
        get("/", "The cluster at a glance, for a browser", page::page),
        get("/healthz", "Whether the daemon is running", queries::healthz),
        get(
            "/readyz",
            "Whether the node has caught up with its own WAL and all links are up",
            readiness::readyz,
        ),
        get(
            "/check/writer-port",
            "Whether the endpoint's writer port serves now",
            readiness::writer_port,
        ),
        get(
            "/check/reader-port",
            "Whether the endpoint's reader port serves now",
            readiness::reader_port,
        ),
        get("/check/writer", "Whether this node is the writer", readiness::writer),
        get("/metrics", "Metrics for Prometheus", metrics::metrics),
        ask("/v1/status", "All that `synapsectl status` shows", queries::status).with(
            "values",
            "`false`: leave out keys of rows and messages about them, as without a token",
        ),
        get("/v1/members", "The members, and who of them is alive", members::members),
        get(
            "/v1/raft",
            "How far this node's metadata log is, and who votes",
            members::raft,
        ),
        get(
            "/v1/certificates",
            "Certificate authorities, node certificates and revocations",
            certificates::list,
        ),
        get(
            "/v1/certificates/ca",
            "The certificates of the authorities, with which clients verify an endpoint",
            certificates::authorities,
        ),
    ]
}

fn of_the_writer() -> Vec<Route> {
    vec![
        get("/v1/writer", "The current writer, and the candidates", writer::show),
        change("/v1/writer/move", "Makes another node the writer", writer::move_to),
    ]
}

fn of_feeds() -> Vec<Route> {
    vec![
        get("/v1/feeds", "The change feeds, with their lag", feeds::list),
        change("/v1/feeds/create", "Creates a change feed", feeds::create),
        change("/v1/feeds/drop", "Drops a change feed", feeds::drop),
    ]
}

fn of_shards() -> Vec<Route> {
    vec![
        get("/v1/shards", "The shards, with their cells and sizes", shards::list),
        ask("/v1/shards/of", "The shard of a key", shards::of).with("key", "a value of a shard key"),
        change(
            "/v1/tables/kind",
            "Plans or changes which tables are sharded",
            shards::set_kinds,
        ),
        get("/v1/cells", "The cells, with their shards and moves", moves::cells),
        change("/v1/cells/add", "Plans or adds a cell that has nodes", moves::add),
        change(
            "/v1/cells/remove",
            "Plans or removes a cell without shards",
            moves::remove,
        ),
        get(
            "/v1/cells/parts",
            "The open parts of transactions in several cells",
            moves::parts,
        ),
        change(
            "/v1/cells/settle",
            "Decides a transaction whose deciding cell is lost",
            moves::settle,
        ),
        get(
            "/v1/cells/waits",
            "Waits for locks, and deadlocks between cells",
            moves::waits,
        ),
        change("/v1/shards/move", "Plans or begins a move of shards", moves::begin),
        change(
            "/v1/shards/rebalance",
            "Plans or begins the moves that even the cells",
            moves::rebalance,
        ),
        get(
            "/v1/shards/rebalancing",
            "The settings for rebalancing, and its progress",
            moves::rebalancing,
        ),
        change(
            "/v1/shards/home",
            "Plans or stores the home region of shards",
            moves::give_home,
        ),
        get("/v1/shards/homes", "The home regions of shards", moves::homes),
        change(
            "/v1/cells/restore",
            "Removes the nodes of a lost cell, and makes the token that restores it",
            vacancies::vacate,
        ),
        get("/v1/cells/verify", "Whether the cells fit together", moves::verify),
        change("/v1/cells/point", "Makes a restore point of all cells", moves::point),
        change("/v1/shards/pause", "Pauses or resumes rebalancing", moves::pause),
        change(
            "/v1/shards/cancel",
            "Undoes the moves that can be undone",
            moves::cancel,
        ),
    ]
}

fn about_the_data() -> Vec<Route> {
    vec![
        get(
            "/v1/tables",
            "Which tables are replicated, by which key and policy",
            queries::tables,
        ),
        ask(
            "/v1/wait",
            "Waits until every node has applied all transactions committed so far",
            queries::wait,
        )
        .with_number("timeout_ms", "for how long at most"),
        ask("/v1/verify", "Compares the rows of this cell's nodes", verify::verify)
            .with("table", "a table to compare; may be repeated; without any, all are")
            .with("after", "resume after this table")
            .with("follow", "`true`: answer in lines of JSON, as they come")
            .gives::<synapse_engine_compare::verify::Verdict>()
            .or_lines(),
        ask(
            "/v1/schema/diff",
            "Compares the schemas and roles of all nodes",
            queries::schema_diff,
        )
        .with("object", "only objects whose kind and name contain this"),
        get("/v1/apply", "Transactions that cannot be applied", stops::list),
        filtered(ask(
            "/v1/conflicts",
            "The log of conflicts, the latest first",
            conflicts::list,
        ))
        .with_number("limit", "how many at most")
        .with_number("before", "only older ones than this id"),
        filtered(ask(
            "/v1/conflicts/stats",
            "Counts of the log of conflicts",
            conflicts::stats,
        )),
    ]
}

fn changes_of_the_cluster() -> Vec<Route> {
    vec![
        change(
            "/v1/node/add",
            "Creates a token with which one node can join",
            certificates::add,
        ),
        change("/v1/node/join", "Copies this node from another one", join::join),
        change(
            "/v1/node/remove",
            "Removes other nodes from the cluster",
            members::remove,
        ),
        change("/v1/node/evict", "Goes on without nodes that are away", members::evict),
        change("/v1/node/drain", "Has a node refuse writes", members::drain),
        change("/v1/node/resume", "Has a node take writes again", members::resume),
        change(
            "/v1/certificates/adopt",
            "Gives the members the key of their certificate authority",
            certificates::adopt,
        ),
        change(
            "/v1/certificates/renew",
            "Has a member issue itself a new certificate",
            certificates::renew,
        ),
        change("/v1/certificates/revoke", "Revokes a certificate", certificates::revoke),
        change(
            "/v1/certificates/rotate",
            "Replaces the certificate authority without interrupting links",
            certificates::rotate,
        ),
    ]
}

fn changes_of_the_data() -> Vec<Route> {
    vec![
        change(
            "/v1/apply/retry",
            "Tries transactions again that cannot be applied",
            stops::retry,
        ),
        change(
            "/v1/apply/skip",
            "Skips a transaction that cannot be applied",
            stops::skip,
        ),
        change(
            "/v1/tables/policy",
            "Sets a table's conflict policy",
            policies::set_policy,
        ),
        change(
            "/v1/conflicts/check",
            "Tries a function for a conflict policy",
            check::check,
        ),
        change(
            "/v1/link/hold",
            "Pauses replication from one node to another",
            links::hold,
        ),
        change(
            "/v1/link/resume",
            "Resumes replication from one node to another",
            links::resume,
        ),
        change("/v1/repair", "Repairs rows that differ between nodes", verify::repair)
            .gives::<verify::Answered>()
            .or_lines(),
    ]
}

fn of_backups() -> Vec<Route> {
    vec![
        change("/v1/backup", "Starts a base backup", backups::begin),
        get(
            "/v1/backup",
            "The running backup, and how the last one ended",
            backups::status,
        ),
        get(
            "/v1/backups",
            "The backups in the archive, with their recovery windows",
            backups::list,
        ),
    ]
}

fn of_access() -> Vec<Route> {
    vec![
        given::<token::Caller>("/v1/token", "The name and the scope of this request's token"),
        get("/v1/tokens", "The named tokens", token::list),
        change("/v1/tokens/create", "Creates a named token", token::create),
        change("/v1/tokens/revoke", "Revokes a named token on all nodes", token::revoke),
        ask("/v1/audit", "The latest entries of all nodes' audit logs", audit::list)
            .with("since", "only those since then: a time in UTC, or a duration")
            .with("before", "only those before then")
            .with("who", "only those of this token or role")
            .with("what", "only acts whose name begins with this")
            .with_number("limit", "how many at most"),
        get(
            "/v1/audit/verify",
            "Whether an entry was changed or removed",
            audit::verify,
        ),
        change(
            "/v1/audit/restore",
            "Records a step of a restore of rows",
            audit::restore,
        ),
    ]
}

fn filtered(route: Route) -> Route {
    route
        .with("table", "only conflicts of this table, `schema.table`")
        .with("kind", "only those of this kind")
        .with("policy", "only those that this policy has decided")
        .with("verdict", "only those with this verdict")
        .with("since", "only those since then")
}
