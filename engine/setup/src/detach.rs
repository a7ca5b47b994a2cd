use std::time::Duration;

use synapse_wal_retry::Schedule;
use synapse_wal_types::SlotName;
use tokio_postgres::Client;

use crate::session::{holds, run};
use crate::sweep::{Change, Pass, sweep};
use crate::{Error, Result, drop_origin, drop_slot, origins, sql};

/// How long a session may outlive its daemon. The server notices a closed connection only at the end of a statement.
const LINGER_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const WIDEN: &str = "DO $$ BEGIN IF to_regproc('synapse.widen_publications') IS NOT NULL THEN PERFORM synapse.widen_publications(); END IF; END $$";
/// A join that was given up leaves OIDs reserved.
const FREE_OIDS: &str =
    "DO $$ BEGIN IF to_regproc('synapse.adopt_oids') IS NOT NULL THEN PERFORM synapse.adopt_oids(NULL); END IF; END $$";
const LEFT: &str = "SELECT ARRAY(SELECT oid::regprocedure::text FROM pg_proc WHERE pronamespace = to_regnamespace('synapse') ORDER BY 1), \
    current_setting('synapse.dropped')::text[]";

/// What [`detach`] removes.
#[derive(Debug, Clone)]
pub struct Detach {
    /// The slot, when there may be one.
    pub slot: Option<SlotName>,
    /// Which rows may be lost with the schema.
    pub discard: Discard,
}

/// Whether rows that exist nowhere else may be lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Discard {
    /// Those of `synapse.skipped`.
    pub skipped: bool,
    /// Those of `synapse.displaced`.
    pub displaced: bool,
}

/// What [`detach`] took away. All empty when nothing was there.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Detached {
    /// Whether there was a slot.
    pub slot_dropped: bool,
    /// Tables and sequences that are again what they were before the installation.
    pub released: Vec<Change>,
    /// Names of the replication origins that were dropped.
    pub origins: Vec<String>,
    /// The functions that stay in the schema, because an object of the application needs them.
    pub kept: Vec<String>,
    /// The application's objects that are dropped with the schema, like `view public.lag`.
    pub dropped: Vec<String>,
}

/// Undoes everything that [`crate::install`] and [`crate::ensure_origin`] did. Can be repeated, also after a crash
/// half-way.
///
/// If it is refused, nothing is changed. A sequence goes on from where it is. If the greatest value in its column came
/// from another node, it goes on after that value.
///
/// # Errors
/// [`Error::SkippedRows`] and [`Error::DisplacedRows`] unless they may be lost, [`Error::SlotActive`] and
/// [`Error::OriginActive`] while the daemon runs, [`Error::Busy`] when locks do not go away, or PostgreSQL's own.
pub async fn detach(client: &mut Client, request: &Detach) -> Result<Detached> {
    let mut detached = Detached::default();
    let ours = is_ours(client).await?;
    if ours {
        refuse_living(client).await?;
        refuse_other_roles(client).await?;
        refuse_parts(client).await?;
        refuse_losses(client, request.discard).await?;
    }
    if let Some(slot) = &request.slot {
        detached.slot_dropped = drop_slot(client, slot).await?;
    }
    if !ours {
        return Ok(detached);
    }
    let first = "DO $$ BEGIN IF to_regproc('synapse.show_in_dumps') IS NOT NULL THEN PERFORM synapse.show_in_dumps(); END IF; END $$; \
                 DROP EVENT TRIGGER IF EXISTS synapse, synapse_drop, synapse_rename, synapse_column, synapse_code, synapse_shards, synapse_tracks, synapse_dump_1, synapse_dump_2; \
                 DROP EVENT TRIGGER IF EXISTS _synapse_2, _synapse_1, _synapse_0, zz_synapse_1, zz_synapse_2, zz_synapse_3, zz_synapse_4, zz_synapse_5, zz_synapse_6; \
                 DROP PUBLICATION IF EXISTS synapse;";
    run(client, "drop publication and event trigger", &[first]).await?;
    for (name, _) in origins(client).await? {
        if drop_origin(client, &name).await? {
            detached.origins.push(name);
        }
    }
    detached.released = sweep(client, Pass::Release).await?;
    run(client, "drop schema synapse", &[WIDEN, FREE_OIDS, sql::LEAVE]).await?;
    let left = client.query_one(LEFT, &[]).await;
    let left = left.map_err(Error::doing("look what the schema synapse has left"))?;
    (detached.kept, detached.dropped) = (left.get(0), left.get(1));
    for object in &detached.dropped {
        tracing::warn!(
            object,
            "an object is dropped with the schema synapse; hint: create it again"
        );
    }
    tracing::info!(
        released = detached.released.len(),
        origins = detached.origins.len(),
        "database is detached"
    );
    Ok(detached)
}

/// Refuses if a daemon works on the database. The configuration may name the server of another node by mistake.
async fn refuse_living(client: &Client) -> Result<()> {
    let sql = "SELECT n.node::text, a.pid FROM synapse.node n, pg_stat_activity a WHERE a.datname = current_database() \
                 AND a.application_name LIKE 'synapsed %' AND a.application_name NOT IN ('synapsed detach', 'synapsed prepare') LIMIT 1";
    let doing = || Error::doing("look who works on the database");
    let mut schedule = Schedule::every(POLL_INTERVAL).within(LINGER_MAX);
    while let Some(row) = client.query_opt(sql, &[]).await.map_err(doing())? {
        if !schedule.wait().await {
            let (node, pid) = (row.get(0), row.get(1));
            return Err(Error::Living { node, pid });
        }
    }
    Ok(())
}

/// Refuses at the start if the role could not finish the detach.
async fn refuse_other_roles(client: &Client) -> Result<()> {
    let sql = "SELECT current_user::text, \
                      coalesce((SELECT pg_has_role(pubowner, 'USAGE') FROM pg_publication WHERE pubname = 'synapse'), true)";
    let row = client.query_one(sql, &[]).await;
    let row = row.map_err(Error::doing("look who owns the publication"))?;
    match row.get(1) {
        true => Ok(()),
        false => Err(Error::NotOwner { role: row.get(0) }),
    }
}

async fn refuse_losses(client: &Client, discard: Discard) -> Result<()> {
    let skipped = count(client, "synapse.skipped").await?;
    if skipped > 0 && !discard.skipped {
        return Err(Error::SkippedRows { rows: skipped });
    }
    let displaced = count(client, "synapse.displaced").await?;
    if displaced > 0 && !discard.displaced {
        return Err(Error::DisplacedRows { rows: displaced });
    }
    Ok(())
}

async fn refuse_parts(client: &Client) -> Result<()> {
    let sql =
        "SELECT min(gid) FROM pg_prepared_xacts WHERE database = current_database() AND gid LIKE 'synapse part %'";
    let found = client
        .query_one(sql, &[])
        .await
        .map_err(Error::doing("look for prepared parts"))?;
    found
        .get::<_, Option<String>>(0)
        .map_or(Ok(()), |name| Err(Error::PreparedPart { name }))
}

/// The number of rows in a table. It is 0 if an earlier version did not create the table.
async fn count(client: &Client, table: &str) -> Result<i64> {
    let doing = || Error::doing("look for rows that would be lost");
    let there = "SELECT to_regclass($1::text) IS NOT NULL";
    let there: bool = client.query_one(there, &[&table]).await.map_err(doing())?.get(0);
    if !there {
        return Ok(0);
    }
    let count = format!("SELECT count(*) FROM {table}");
    Ok(client.query_one(&count, &[]).await.map_err(doing())?.get(0))
}

/// Whether there is a schema `synapse` that we created. It is created as a whole and dropped as a whole, in one
/// transaction each.
async fn is_ours(client: &Client) -> Result<bool> {
    let sql = "SELECT to_regclass('synapse.identities') IS NOT NULL AND to_regclass('synapse.node') IS NOT NULL";
    holds(client, "look at the database", sql).await
}
