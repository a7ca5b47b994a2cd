//! Requests that only read.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_compare::wait;
use synapse_engine_context::policy_rows;
use synapse_engine_context::tables::catalog;
use synapse_engine_policies as policies;
use synapse_engine_setup::{ReplicaIdentity, SCHEMA};
use synapse_shard_tables::TableKind;

use super::failure::Failure;
use crate::daemon::Daemon;
use crate::status::{self, Status};

/// How long `wait` waits by default.
const WAIT_DEFAULT_MS: u64 = 60_000;
/// How long `wait` waits at most.
const WAIT_MAX_MS: u64 = 24 * 3_600_000;

pub(crate) async fn healthz(_: Arc<Daemon>) -> &'static str {
    "alive\n"
}

#[derive(Deserialize)]
pub(crate) struct StatusQuery {
    pub(super) values: Option<bool>,
}

pub(crate) async fn status(daemon: Arc<Daemon>, StatusQuery { values }: StatusQuery) -> Json<Status> {
    let (reports, others, usages) = tokio::join!(
        daemon.reports.fresh(&daemon.shared),
        daemon.glances.fresh(&daemon),
        daemon.usages.fresh(&daemon.moves)
    );
    let status = built(daemon).await.with_cluster(reports, others, &usages);
    Json(match values {
        Some(false) => status.without_values(),
        Some(true) | None => status,
    })
}

/// Builds the status. This may read blocks of a journal, so it does not run on the threads that serve the links.
pub(crate) async fn built(daemon: Arc<Daemon>) -> Status {
    daemon.slot.refresh().await;
    let turn = Arc::clone(&daemon.building).lock_owned().await;
    let build = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        status::status(&daemon)
    });
    build
        .await
        .expect("building a status does not panic and is not aborted")
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct TableStatus {
    table: String,
    replicated: bool,
    key: Vec<String>,
    /// The conflict policy; none if the table has no key.
    policy: Option<String>,
    /// The rule for rows whose foreign key refers to nothing; none if the table has no foreign keys.
    foreign_keys: Option<String>,
    /// Why the table is not replicated, or which guarantee it lacks.
    note: Option<String>,
    /// None if the table is unsharded.
    sharding: Option<TableKind>,
}

pub(crate) async fn tables(daemon: Arc<Daemon>) -> Result<Json<Vec<TableStatus>>, Failure> {
    let catalog = catalog(&daemon.shared).await?;
    let rules = policies::foreign_keys::rules(&daemon.shared).await?;
    let kinds = super::shards::kinds(&daemon).await?;
    let tables = catalog.tables.iter().filter(|table| table.schema != SCHEMA);
    let replicated = tables.map(|table| {
        let key = table.key().map_or_else(Vec::new, |key| key.columns.clone());
        let note = match (key.is_empty(), table.replica_identity) {
            (_, ReplicaIdentity::Nothing) => {
                Some("replica identity nothing: UPDATE and DELETE are refused by PostgreSQL")
            }
            (true, ReplicaIdentity::Default | ReplicaIdentity::Full | ReplicaIdentity::Index) => {
                Some("no key: nodes are sure to converge for INSERT and TRUNCATE only")
            }
            (false, ReplicaIdentity::Default | ReplicaIdentity::Full | ReplicaIdentity::Index) => None,
        };
        let policy = (!key.is_empty()).then(|| policy_rows::in_force(&daemon.shared, &table.schema, &table.name));
        let rule = rules.get(&(table.schema.clone(), table.name.clone()));
        let table = format!("{}.{}", table.schema, table.name);
        TableStatus {
            sharding: kinds.get(&table).cloned(),
            table,
            replicated: true,
            key,
            policy: policy.flatten().map(|policy| policy.to_string()),
            foreign_keys: rule.map(ToString::to_string),
            note: note.map(str::to_owned),
        }
    });
    let left_out = catalog.why_not_replicated.iter().map(|left| TableStatus {
        table: format!("{}.{}", left.schema, left.name),
        replicated: false,
        key: Vec::new(),
        policy: None,
        foreign_keys: None,
        note: Some(left.reason.to_string()),
        sharding: kinds.get(&format!("{}.{}", left.schema, left.name)).cloned(),
    });
    let mut tables: Vec<TableStatus> = replicated.chain(left_out).collect();
    tables.sort_by(|a, b| a.table.cmp(&b.table));
    Ok(Json(tables))
}

#[derive(Deserialize)]
pub(crate) struct WaitQuery {
    timeout_ms: Option<u64>,
}

pub(crate) async fn wait(daemon: Arc<Daemon>, query: WaitQuery) -> Result<Json<wait::Waited>, Failure> {
    let timeout_ms = query.timeout_ms.unwrap_or(WAIT_DEFAULT_MS);
    if timeout_ms > WAIT_MAX_MS {
        return Err(Failure::usage(format!("timeout_ms: expected at most {WAIT_MAX_MS}")));
    }
    Ok(Json(
        wait::wait(&daemon.shared, Duration::from_millis(timeout_ms)).await,
    ))
}

#[derive(Deserialize)]
pub(crate) struct DiffQuery {
    #[serde(default)]
    object: String,
}

pub(crate) async fn schema_diff(
    daemon: Arc<Daemon>,
    DiffQuery { object }: DiffQuery,
) -> Result<Json<synapse_engine_schema::Diff>, Failure> {
    let mut diff = synapse_engine_schema::diff(&daemon.shared, &object).await?;
    daemon.moves.compare_cells(&mut diff, &object).await;
    if diff.equal && diff.objects == 0 {
        return Err(Failure::unknown(format!(
            "no node has an object with {object:?} in its name"
        )));
    }
    Ok(Json(diff))
}
