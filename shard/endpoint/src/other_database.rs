//! The server's other databases, like `postgres` for tools, and replication connections. A client gets a connection of its own to the writer's server.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use synapse_engine_identity::CellName;
use synapse_shard_relay::Problem;
use synapse_shard_relay::wire::{FromServer, put};
use synapse_wal_client::Duplex;
use tokio::io::copy_bidirectional;
use tokio::time::{Instant, timeout};

use crate::cells::Cells;
use crate::clients::{Activity, CANCEL_MAX, Client};
use crate::node_pools::{Access, NodePools};
use crate::pool::scram::Key;
use crate::pool::{Error, Server, write_all};
use crate::session::read_only;
use crate::startup::Startup;
use crate::{Endpoint, lock};

/// Whether the session's database is neither declared local nor a cluster of its own. Tools like `createdb` need a template,
/// or `postgres`, which passes while it has no tables.
const IS_UNDECLARED: &str = "SET LOCAL search_path = pg_catalog, pg_temp; SELECT FROM pg_database d WHERE datname = current_database() \
    AND coalesce(shobj_description(oid, 'pg_database'), '') NOT LIKE '%synapse: not replicated%' \
    AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE datoid = d.oid AND slot_name ~ '^synapse_') AND NOT datistemplate \
    AND (datname <> 'postgres' OR EXISTS (SELECT FROM pg_class WHERE oid >= 16384 AND relkind = 'r' AND relpersistence <> 't'))";

/// Passes bytes on until either side ends, or another node is the writer.
pub(crate) async fn run(
    endpoint: &Endpoint,
    socket: &mut Box<dyn Duplex>,
    client: &Client,
    (startup, key): (Startup, Option<Key>),
) -> Result<(), Error> {
    let (cell, patience) = (startup.cell.unwrap_or(CellName::MAIN), endpoint.config().wait_timeout);
    let gate = |cells: &mut Cells| match cells.paused {
        true => None,
        false => cells.of(cell).writing()?.general().cloned(),
    };
    let show = |activity| *lock(&client.activity) = (activity, Instant::now());
    show(Activity::Waiting(None));
    let opened = timeout(patience, async {
        let node = endpoint.watch(gate).await;
        let slot = endpoint.slot(node.origin.node).await;
        let mut server = open(&node, client, &startup, key).await?;
        server.slot = slot;
        let may_write = !startup.replicates && client.who.port == Access::Write;
        let is_in_doubt =
            node.has_peers.load(Ordering::Relaxed) && !endpoint.config().is_local_database(&startup.database);
        if may_write && is_in_doubt && server.finds(IS_UNDECLARED).await? {
            return Err(undeclared(&startup.database).into());
        }
        Ok::<_, Error>((node, server))
    });
    let late = |_| {
        Problem::new(
            "57P03",
            format!("the endpoint was paused, or the writer's server had no connection to spare, for {patience:?}"),
        )
    };
    let (node, mut server) = opened.await.map_err(late)??;
    show(Activity::Active {
        pool: (node.origin.node, client.who.port),
        server: server.pid(),
        pinned: true,
    });
    write_all(socket, &greeting(&node, &server, client, &startup)).await?;
    let request = server.cancel_request();
    client.attach().await;
    let has_moved = |cells: &mut Cells| {
        let writer = cells.of(cell).writing().map(|known| known.report.origin);
        (writer.is_some_and(|origin| origin != node.origin) || cells.is_leaving()).then_some(())
    };
    tokio::select! {
        passed = copy_bidirectional(socket, &mut server.socket) => tracing::debug!(?passed, "a session of another database has ended"),
        () = obey(&node, client, &request) => {}
        () = endpoint.watch(has_moved) => {}
        () = node.gone.cancelled() => {}
    }
    Ok(())
}

/// The law **nothing exists on one server alone**.
fn undeclared(database: &str) -> Problem {
    Problem::new(
        "0A000",
        format!("this cluster does not replicate the database \"{database}\""),
    )
    .detail("What you write there would be gone after a change of the writer.")
    .hint(
        "Adopt it as a cluster of its own. To accept the loss, as for tests, name it in [endpoint] local-databases, \
             or run COMMENT ON DATABASE name IS 'synapse: not replicated'.",
    )
}

async fn open(
    node: &Arc<NodePools>,
    client: &Client,
    startup: &Startup,
    key: Option<Key>,
) -> Result<Box<Server>, Error> {
    let mut opening: synapse_shard_relay::Settings = startup.at_start.iter().chain(startup.settings.iter()).collect();
    opening.set("user", startup.role.as_bytes());
    opening.set("database", startup.database.as_bytes());
    if client.who.port == Access::Read {
        opening = read_only(opening);
    }
    let socket = match startup.replicates {
        false => node.contact.enter(Some(node.gate.id)).await?,
        true => node.contact.feed(node.gate.id).await.map_err(|error| {
            let what = format!("{} serves no change feed at the moment: {error}", node.origin.node);
            Problem::new("57P03", what).hint("Try again. If that node runs an earlier version, upgrade it.")
        })?,
    };
    Server::sign_in(socket, opening, key).await
}

fn greeting(node: &NodePools, server: &Server, client: &Client, startup: &Startup) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in server.backend.reported.iter() {
        put(
            &mut out,
            FromServer::ParameterStatus,
            &[name.as_bytes(), b"\0", value, b"\0"],
        );
    }
    client.put_key(&mut out);
    let (node, database) = (node.origin.node, &startup.database);
    let notice = Problem::new(
        "00000",
        format!("database \"{database}\" is that of {node}, and this cluster does not replicate it"),
    )
    .detail("Changes of roles stay on that node too. After a change of the writer you reach another server.");
    if !startup.replicates {
        put(&mut out, FromServer::Notice, &[&notice.body("NOTICE")]);
    }
    put(&mut out, FromServer::ReadyForQuery, &[b"I"]);
    out
}

/// Carries out cancel requests, and returns when the client is killed.
async fn obey(node: &NodePools, client: &Client, request: &[u8]) {
    while !client.killed.load(Ordering::Relaxed) {
        client.interruption().await;
        let cancelled = timeout(CANCEL_MAX, node.contact.cancel(request)).await;
        tracing::debug!(?cancelled, "passed a cancel request on");
        client.cancel_done();
    }
}
