//! Sharded tables, and their shards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use schemars::JsonSchema;
use serde::Deserialize;
use synapse_engine_compare::wait::wait;
use synapse_engine_context::error::Error;
use synapse_engine_context::sql;
use synapse_engine_setup::HAS_KINDS;
use synapse_shard_map::ShardSet;
use synapse_shard_tables::{Kind, Location, Plan, Proposal, Sizes, TableKind};
use tokio_postgres::Client;

use super::failure::Failure;
use crate::daemon::Daemon;

/// The other nodes have fenced the tables already, so they only make triggers.
const APPLY_MAX: Duration = Duration::from_secs(60);
const KINDS: &str = "SELECT nspname || '.' || relname, json_build_object('table', relation, 'kind', kind, \
    CASE WHEN form ~ 'child' THEN 'follows' ELSE 'shard_key' END, shard_key, 'per_cell', per_cell, \
    'by_schema', tenant IS NOT NULL)::text FROM synapse.all_kinds JOIN pg_class c ON c.oid = relation JOIN pg_namespace n ON n.oid = relnamespace";

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SetKinds {
    #[serde(default)]
    tables: Vec<TableKind>,
    /// In the place of `tables`: the column of the tenant, by which each table gets a kind.
    #[serde(default)]
    by: Option<String>,
    /// Without it, or with an obstacle, nothing changes.
    #[serde(default)]
    confirm: bool,
}

#[derive(Deserialize)]
pub(crate) struct KeyQuery {
    key: String,
}

pub(crate) async fn list(daemon: Arc<Daemon>) -> Result<Json<Sizes>, Failure> {
    let sizes = synapse_shard_tables::sizes(&connect(&daemon).await?).await;
    let mut sizes = sizes.map_err(refusal)?;
    daemon.moves.complete(&mut sizes).await.map_err(Failure::unreachable)?;
    Ok(Json(sizes))
}

pub(crate) async fn of(daemon: Arc<Daemon>, KeyQuery { key }: KeyQuery) -> Result<Json<Vec<Location>>, Failure> {
    let mut found = synapse_shard_tables::locate(&connect(&daemon).await?, &key).await?;
    if found.is_empty() {
        return Err(Failure::unknown(format!("no sharded table can have the key {key:?}"))
            .hint("`synapsectl table list` shows the shard keys"));
    }
    if found.iter().any(|it| it.cell.is_none()) {
        for cell in daemon.moves.cells().await {
            let shards: ShardSet = cell.shards.and_then(|it| it.parse().ok()).unwrap_or_default();
            let is_there = |it: &&mut Location| shards.iter().any(|shard| u16::from(shard.0) == it.shard);
            found
                .iter_mut()
                .filter(is_there)
                .for_each(|it| it.cell = Some(cell.name.to_string()));
        }
    }
    Ok(Json(found))
}

pub(crate) async fn set_kinds(
    daemon: Arc<Daemon>,
    SetKinds { tables, by, confirm }: SetKinds,
) -> Result<Json<Plan>, Failure> {
    let (shared, client) = (&daemon.shared, connect(&daemon).await?);
    let Proposal { tables, reasons } = match by {
        Some(_) if !tables.is_empty() => return Err(Failure::usage("expected either tables or by")),
        Some(key) => propose(&client, &key).await?,
        None => Proposal {
            tables: resolve(&client, tables).await?,
            ..Proposal::default()
        },
    };
    if !shared.schema.replicates() && tables.iter().any(|it| it.kind != Kind::Unsharded) {
        return Err(Failure::refused("schema changes are not replicated here")
            .hint("sharding needs [schema] changes = \"replicate\""));
    }
    let mut plan = synapse_shard_tables::plan(&client, tables).await.map_err(refusal)?;
    (plan.reasons, plan.refused_code) = (reasons, refused_code(&daemon, &plan.tables).await?);
    if confirm && plan.obstacles.is_empty() {
        let changed = synapse_shard_tables::change(&client, &plan.tables).await;
        changed.map_err(refusal)?;
        if let Some(why) = wait(shared, APPLY_MAX).await.detail {
            return Err(
                Failure::timed_out(format!("the change is committed, and not all nodes have it yet: {why}"))
                    .hint("it needs no second attempt: `synapsectl wait` returns when all nodes have it"),
            );
        }
        plan.done = true;
    }
    Ok(Json(plan))
}

async fn refused_code(daemon: &Daemon, tables: &[TableKind]) -> Result<Vec<String>, Failure> {
    let client = connect(daemon).await?;
    synapse_shard_tables::suppose(&client, tables).await.map_err(refusal)?;
    let found = synapse_engine_writer::refused_code(&client).await;
    client.batch_execute("ROLLBACK").await.map_err(Error::from)?;
    found.map_err(|error| Failure::unreachable(format!("failed to read the functions of the database: {error}")))
}

async fn propose(client: &Client, key: &str) -> Result<Proposal, Failure> {
    let proposal = synapse_shard_tables::propose(client, key).await.map_err(refusal)?;
    match proposal.tables.is_empty() {
        true => Err(Failure::unknown(format!(
            "no unsharded table has a column {key:?} that can be a shard key"
        ))
        .hint("name it as it is stored; its type is an integer, text, varchar or uuid")),
        false => Ok(proposal),
    }
}

/// The kind of each sharded or reference table and partition, by `schema.table`.
pub(super) async fn kinds(daemon: &Daemon) -> Result<BTreeMap<String, TableKind>, Error> {
    let client = sql::connect(&daemon.shared, "shards").await?;
    if client.query_opt(HAS_KINDS, &[]).await?.is_none() {
        return Ok(BTreeMap::new());
    }
    let read = |row: &tokio_postgres::Row| {
        let kind = serde_json::from_str(row.try_get(1)?);
        let kind = kind.map_err(|error| Error::Refused(format!("a table's kind cannot be read: {error}")))?;
        Ok((row.try_get(0)?, kind))
    };
    client.query(KINDS, &[]).await?.iter().map(read).collect()
}

async fn connect(daemon: &Daemon) -> Result<Client, Failure> {
    let client = sql::connect(&daemon.shared, "shards").await?;
    match client.query_opt(HAS_KINDS, &[]).await.map_err(Error::from)? {
        Some(_) => Ok(client),
        None => Err(
            Failure::refused("the schema synapse of this database is of an earlier version")
                .hint("run the script of `synapsed --admin-script` as superuser"),
        ),
    }
}

/// Gives each table its full name.
async fn resolve(client: &Client, wanted: Vec<TableKind>) -> Result<Vec<TableKind>, Failure> {
    let mut tables: Vec<TableKind> = Vec::new();
    for it in wanted {
        let name = &it.table;
        let is_sharded = it.kind == Kind::Sharded;
        let (keys, is_per_cell) = (
            it.shard_key.iter().chain(&it.follows).count(),
            it.per_cell || !it.keys_per_cell.is_empty(),
        );
        if it.by_schema {
            if it.kind == Kind::Reference || keys > 0 || is_per_cell {
                return Err(Failure::usage(format!(
                    "schema {name:?}: it can be sharded or unsharded, and takes neither shard_key nor per_cell"
                )));
            }
            tables.push(it);
            continue;
        } else if keys != usize::from(is_sharded) || is_per_cell && !is_sharded {
            return Err(Failure::usage(format!(
                "table {name:?}: a sharded table needs shard_key or follows, and no other takes these or per_cell"
            )));
        }
        let table = match &synapse_shard_tables::named(client, name).await?[..] {
            [] => {
                return Err(Failure::unknown(format!("there is no table {name:?}"))
                    .hint("`synapsectl table list` names the tables"));
            }
            [one] if tables.iter().any(|it| it.table == *one) => {
                return Err(Failure::usage(format!("table {one} is named twice")));
            }
            [one] => one.clone(),
            several => {
                return Err(Failure::usage(format!(
                    "table {name:?}: expected one of {}",
                    several.join(", ")
                )));
            }
        };
        tables.push(TableKind { table, ..it });
    }
    if tables.is_empty() {
        return Err(Failure::usage("expected at least one table"));
    }
    Ok(tables)
}

/// The server's own words, if it has refused.
fn refusal(error: Error) -> Failure {
    let said = if let Error::Sql(sql) = &error {
        sql.as_db_error()
    } else {
        None
    };
    let Some(said) = said else {
        return error.into();
    };
    let failure = match &said.code().code()[..2] {
        "42" => Failure::usage(said.message()),
        "0A" | "23" | "25" | "40" | "55" => Failure::refused(said.message()),
        _ => return error.into(),
    };
    failure.hint(said.hint().unwrap_or("try again when the tables are less busy"))
}
