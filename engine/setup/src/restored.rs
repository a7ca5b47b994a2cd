//! Makes servers that were restored to one restore point fit for a new cluster. Each step can be repeated.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tokio_postgres::{Client, Row};

use crate::{Detach, Discard, Error, Result, detach, roll_back_parts, sql};

/// How the name of a restore point of all cells begins in the WAL.
pub const POINT: &str = "synapse point ";
const SETTINGS: &str = "SET search_path = pg_catalog, pg_temp; SET synapse.ddl = 'ignore'; SET synchronous_commit = local; \
    SET default_transaction_read_only = off; SET statement_timeout = 0";
const KIND: &str = "SELECT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user), \
    to_regclass('synapse_restored.state') IS NOT NULL, to_regproc('synapse.mark_point') IS NOT NULL, pg_is_in_recovery()";
const SAVED: &str = "SELECT cell, serves::text, point, max_nodes, false FROM synapse_restored.state";
/// The history of a promoted server says where its recovery has ended.
const FOUND: &str = r"SELECT n.cell, serves::text, (
    SELECT it[1] FROM regexp_match(current_setting('synapse.restored_to', true), '^(.*) at ([0-9A-F/]+)$') AS it WHERE it[2]::pg_lsn = CASE
        WHEN NOT pg_is_in_recovery() THEN substring(
            pg_read_file('pg_wal/' || left(pg_walfile_name(pg_current_wal_lsn()), 8) || '.history', 0, 1048576, true) FROM 'after LSN (\S+)\s*$')
        WHEN pg_get_wal_replay_pause_state() = 'paused' AND pg_last_wal_replay_lsn() > it[2]::pg_lsn
        THEN current_setting('recovery_target_lsn') END::pg_lsn), max_nodes, synapse.has_slot()
    FROM synapse.node n, synapse.present_placement";
/// Version 0.2.0 has saved no digests.
const STATE: &str = "SELECT cell, serves::text, max_nodes, drawn::text, coalesce(to_jsonb(it) ->> 'digests', '{}') \
    FROM synapse_restored.state it";
const PROMOTE: &str = "SELECT pg_promote(true, 3600) WHERE pg_is_in_recovery()";
const SHARE: &str = "UPDATE synapse_restored.state SET cells = $1, \
    all_drawn = (SELECT coalesce(jsonb_agg(it), '[]') FROM unnest($2::text[]) AS own, jsonb_array_elements(own::jsonb) AS it)";
/// Detaching has put each sequence beyond the rows of all places. The writers of `main` go on where they were.
const RESUME: &str = "SELECT setval(seqrelid, CASE WHEN seqincrement > 0 THEN max(upto) ELSE min(upto) END) \
    FROM synapse_restored.state, jsonb_to_recordset(all_drawn) AS d (name text, place integer, upto bigint) \
    JOIN pg_sequence ON seqrelid = to_regclass(name) \
    WHERE cell = 'main' AND place = -1 AND NOT seqcycle AND upto BETWEEN seqmin AND seqmax GROUP BY seqrelid, seqincrement";

/// What [`restore_cells`] has found.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Restored {
    /// One for each server that is fit.
    pub cells: Vec<RestoredCell>,
    /// What has to change first.
    pub obstacles: Vec<String>,
    /// The application's objects that were dropped with the schema `synapse`.
    pub dropped: BTreeSet<String>,
    /// Whether the servers are ready for their daemons now.
    pub done: bool,
}

/// What [`save_restored`] has found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    /// The server's cell.
    pub cell: String,
    /// A bit for each shard.
    pub serves: String,
    /// What the new cluster needs as `max-nodes`.
    pub max_nodes: i32,
    /// How far the sequences were used, as JSON.
    pub drawn: String,
    /// Its digest for each other cell, as JSON.
    pub digests: String,
}

/// What is known of servers that were promoted already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promoted {
    /// They may have been written to.
    Unknown,
    /// An operator says that they were not.
    Unchanged,
}

/// A restored server.
#[derive(Clone, Debug, Serialize)]
pub struct RestoredCell {
    /// Its cell.
    pub cell: String,
    /// How many shards it serves.
    pub shards: usize,
    /// The name of its restore point in the WAL. A cell that has all shards needs none.
    pub point: String,
    /// What the new cluster needs as `max-nodes`.
    pub max_nodes: i32,
    #[serde(skip)]
    serves: String,
    #[serde(skip)]
    is_saved: bool,
}

/// Checks that the servers are all cells of one restore point. With `confirm` it promotes them, rolls back what was not decided,
/// ends their move, and detaches them. The first daemon on each gets its cell's shards, the kinds of the tables,
/// the conflict policies, and the rows that were set aside.
///
/// # Errors
/// PostgreSQL's own, and those of [`detach`].
pub async fn restore_cells(servers: &mut [Client], promoted: Promoted, confirm: bool) -> Result<Restored> {
    let doing = || Error::doing("prepare a restored server");
    let plan = look(servers, promoted).await.map_err(doing())?;
    if !confirm || !plan.obstacles.is_empty() {
        return Ok(plan);
    }
    for server in servers.iter() {
        server.batch_execute(PROMOTE).await.map_err(doing())?;
    }
    // An operator may have paused a recovery before its target.
    let plan = look(servers, Promoted::Unchanged).await.map_err(doing())?;
    if !plan.obstacles.is_empty() {
        return Ok(plan);
    }
    let mut all = Vec::new();
    for (server, cell) in servers.iter().zip(&plan.cells) {
        all.push(save_restored(server, &cell.point).await?);
    }
    let (cells, drawn): (Vec<_>, Vec<_>) = all.into_iter().map(|it| (it.cell, it.drawn)).unzip();
    let mut restored = Restored { done: true, ..plan };
    for server in servers {
        restored.dropped.extend(release_restored(server, &cells, &drawn).await?);
    }
    Ok(restored)
}

/// Ends the move of a promoted server, rolls back what is still prepared, and saves what its next daemon needs. `point` says
/// what it was restored to.
///
/// # Errors
/// PostgreSQL's own.
pub async fn save_restored(server: &Client, point: &str) -> Result<Saved> {
    let saved = async {
        server.batch_execute(SETTINGS).await?;
        if !server.query_one(KIND, &[]).await?.get::<_, bool>(1) {
            roll_back_parts(server).await?;
            let name = "SELECT set_config('synapse.point', $1, false)";
            server.execute(name, &[&point]).await?;
            server.batch_execute(sql::RESTORED).await?;
        }
        server.query_one(STATE, &[]).await
    };
    let row = saved.await.map_err(Error::doing("prepare a restored server"))?;
    Ok(Saved {
        cell: row.get(0),
        serves: row.get(1),
        max_nodes: row.get(2),
        drawn: row.get(3),
        digests: row.get(4),
    })
}

/// Tells a saved server the cells of its cluster and what each has drawn, and removes the old node from it. Returns
/// [`Detached::dropped`](crate::Detached::dropped).
///
/// # Errors
/// PostgreSQL's own, and those of [`detach`].
pub async fn release_restored(server: &mut Client, cells: &[String], drawn: &[String]) -> Result<Vec<String>> {
    let doing = || Error::doing("prepare a restored server");
    server.execute(SHARE, &[&cells, &drawn]).await.map_err(doing())?;
    let request = Detach {
        slot: None,
        // They are saved.
        discard: Discard {
            skipped: true,
            displaced: true,
        },
    };
    let detached = detach(server, &request).await?;
    server.batch_execute(RESUME).await.map_err(doing())?;
    Ok(detached.dropped)
}

/// The counterpart, for a daemon that has recorded its node and its cell.
///
/// # Errors
/// If the database was restored for another cell or another `max-nodes`.
pub async fn take_restored(client: &Client) -> Result<()> {
    let doing = || Error::doing("take over a restored cell");
    let is_restored = "SELECT FROM pg_catalog.pg_namespace WHERE nspname = 'synapse_restored'";
    if client.query_opt(is_restored, &[]).await.map_err(doing())?.is_some() {
        client
            .batch_execute("SELECT synapse.take_restored()")
            .await
            .map_err(doing())?;
    }
    Ok(())
}

async fn look(servers: &[Client], promoted: Promoted) -> std::result::Result<Restored, tokio_postgres::Error> {
    let mut plan = Restored::default();
    for (number, server) in (1..).zip(servers) {
        server.batch_execute(SETTINGS).await?;
        let kind = server.query_one(KIND, &[]).await?;
        let found = match [0, 1, 2].map(|at| kind.get(at)) {
            [false, ..] => Err("its role is no superuser; hint: connect as one"),
            [_, true, _] => cell(&server.query_one(SAVED, &[]).await?, true),
            [_, _, true] => cell(&server.query_one(FOUND, &[]).await?, false),
            [true, false, false] => Err("its database was no cell; hint: name the cluster's database with dbname"),
        };
        let may_differ = promoted == Promoted::Unknown && !kind.get::<_, bool>(3);
        match found {
            Ok(cell) if may_differ && !cell.is_saved => plan.obstacles.push(format!(
                "server {number}: it was promoted, and a write since then would be in this cell only; hint: restore it again, or add --promoted if there was none"
            )),
            Ok(cell) => plan.cells.push(cell),
            Err(why) => plan.obstacles.push(format!("server {number}: {why}")),
        }
    }
    if plan.obstacles.is_empty() {
        plan.obstacles.extend(misfit(&plan.cells));
    }
    Ok(plan)
}

fn cell(row: &Row, is_saved: bool) -> std::result::Result<RestoredCell, &'static str> {
    let (serves, point): (String, Option<String>) = (row.get(1), row.get(2));
    let point = point.filter(|it| it.starts_with(POINT));
    match (point.or_else(|| (!serves.contains('0')).then(String::new)), row.get(4)) {
        (_, true) => Err("it is a node, and no restored copy; hint: check its address"),
        (None, false) => Err(
            "its recovery has not stopped at a restore point of all cells; hint: wait for it, or restore with --target-point",
        ),
        (Some(point), false) => Ok(RestoredCell {
            cell: row.get(0),
            shards: serves.matches('1').count(),
            max_nodes: row.get(3),
            point,
            serves,
            is_saved,
        }),
    }
}

fn misfit(cells: &[RestoredCell]) -> Option<String> {
    let names = BTreeSet::from_iter(cells.iter().map(|it| it.cell.as_str()));
    let points = BTreeSet::from_iter(cells.iter().map(|it| &it.point));
    let owners = |shard| {
        cells
            .iter()
            .filter(|it| it.serves.as_bytes().get(shard) == Some(&b'1'))
            .count()
    };
    let unserved = (0..256).filter(|shard| owners(*shard) != 1).count();
    match points.first() {
        Some(oldest) if points.len() > 1 => Some(format!(
            "the servers are at different restore points; hint: restore all with --target-name '{oldest}'"
        )),
        _ if names.len() < cells.len() => Some("two servers are of one cell; hint: name one of each".to_owned()),
        _ if !names.contains("main") => {
            Some("no server is of cell main; hint: restore one, and name it too".to_owned())
        }
        _ if unserved > 0 => Some(format!(
            "{unserved} shards are in none of these cells; hint: name a server of every cell"
        )),
        _ => None,
    }
}
