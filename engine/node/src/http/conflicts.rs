//! `/v1/conflicts`: reads the conflict log.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::Json;
use schemars::JsonSchema;
use serde::Serialize;
use synapse_engine_apply::applying::Applying;
use synapse_engine_apply::conflicts::{self, Class, Filter, KINDS, Page, VERDICTS, policy_named};
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::tables::fitting;
use tokio_postgres::error::SqlState;

use super::failure::Failure;
use crate::daemon::Daemon;

/// The default and the greatest number of conflicts in an answer. The size of their row images is limited, and so is
/// the size of the answer.
const LIMIT: (i64, i64) = (20, 500);

/// A parsed query.
#[derive(Debug, PartialEq, Eq)]
struct Asked {
    filter: Filter,
    page: Page,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct List {
    #[serde(flatten)]
    listed: conflicts::Listed,
    left_out: LeftOut,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Stats {
    groups: Vec<conflicts::Group>,
    left_out: LeftOut,
}

/// Conflicts since the daemon's start that are not in the log, for the requested table, kind and policy.
#[derive(Serialize, JsonSchema)]
struct LeftOut {
    total: u64,
    /// How long ago the daemon started.
    uptime_seconds: u64,
    by: Vec<LeftOutOf>,
}

#[derive(Serialize, JsonSchema)]
struct LeftOutOf {
    table: String,
    kind: &'static str,
    policy: String,
    count: u64,
}

/// Lists the latest conflicts that match the query.
pub(crate) async fn list(daemon: Arc<Daemon>, query: Vec<(String, String)>) -> Result<Json<List>, Failure> {
    let mut asked = asked(&query, SystemTime::now())?;
    in_full(&daemon.shared, &mut asked.filter).await?;
    let listed = conflicts::list(&daemon.shared, &asked.filter, asked.page).await;
    let listed = listed.map_err(not_read)?;
    Ok(Json(List {
        listed: listed.ok_or_else(|| no_table(&asked.filter))?,
        left_out: left_out(&daemon.applying, &asked.filter),
    }))
}

/// Counts the conflicts that match the query.
pub(crate) async fn stats(daemon: Arc<Daemon>, query: Vec<(String, String)>) -> Result<Json<Stats>, Failure> {
    if let Some((name, _)) = query.iter().find(|(name, _)| name == "limit" || name == "before") {
        return Err(Failure::usage(format!("{name}: stats counts them all")));
    }
    let mut asked = asked(&query, SystemTime::now())?;
    in_full(&daemon.shared, &mut asked.filter).await?;
    let groups = conflicts::stats(&daemon.shared, &asked.filter).await;
    let groups = groups.map_err(not_read)?;
    Ok(Json(Stats {
        groups: groups.ok_or_else(|| no_table(&asked.filter))?,
        left_out: left_out(&daemon.applying, &asked.filter),
    }))
}

/// Adds the schema to a table name that was given without one, if only one schema has such a table.
async fn in_full(shared: &Shared, filter: &mut Filter) -> Result<(), Failure> {
    let Some(name) = &mut filter.table else { return Ok(()) };
    // An unknown name is kept, because the log may hold conflicts of a table that was dropped.
    if let Some((schema, table)) = named(shared, name).await? {
        *name = format!("{schema}.{table}");
    }
    Ok(())
}

/// Schema and name of the replicated table with this name, which may be given with or without its schema.
async fn named(shared: &Shared, name: &str) -> Result<Option<(String, String)>, Failure> {
    let directory = fitting(shared, |it| !it.named(name).is_empty())
        .await
        .map_err(not_read)?;
    match directory.named(name)[..] {
        [] => Ok(None),
        [one] => Ok(Some((one.schema.clone(), one.name.clone()))),
        ref several => {
            let names = several.iter().map(|table| format!("{}.{}", table.schema, table.name));
            let names = names.collect::<Vec<_>>().join(", ");
            Err(Failure::usage(format!("table {name:?}: expected one of {names}")))
        }
    }
}

/// As [`named`]. A table that is not replicated is taken as it is given, by default in the schema `public`.
pub(super) async fn schema_and_name(shared: &Shared, table: &str) -> Result<(String, String), Failure> {
    let (schema, name) = table.split_once('.').unwrap_or(("public", table));
    Ok(named(shared, table)
        .await?
        .unwrap_or_else(|| (schema.to_owned(), name.to_owned())))
}

fn not_read(error: Error) -> Failure {
    let code = if let Error::Sql(sql) = &error { sql.code() } else { None };
    if code == Some(&SqlState::QUERY_CANCELED) {
        Failure::timed_out("the server took too long to read synapse.conflict_log")
            .hint("ask for less: a shorter time with since")
    } else if code == Some(&SqlState::UNDEFINED_TABLE) {
        Failure::refused("this database has no synapse.conflict_log")
            .hint("it is created when synapsed prepares the database: look at `synapsectl status`")
    } else {
        Failure::from(error)
    }
}

fn no_table(filter: &Filter) -> Failure {
    let name = filter.table.as_deref().unwrap_or_default();
    Failure::unknown(format!(
        "table {name:?} is not replicated here, and the log has no conflicts of it"
    ))
    .hint("tables are named schema.table; `synapsectl table list` names them")
}

fn left_out(applying: &Applying, filter: &Filter) -> LeftOut {
    let wanted = |class: &Class| {
        filter.table.as_ref().is_none_or(|table| *table == class.table)
            && filter.kind.is_none_or(|kind| kind == class.kind)
            && filter.policy.as_ref().is_none_or(|policy| *policy == class.policy)
    };
    let by: Vec<LeftOutOf> = applying
        .conflicts
        .left_out()
        .into_iter()
        .filter(|(class, _)| wanted(class))
        .map(|(Class { table, kind, policy }, count)| LeftOutOf {
            table,
            kind,
            policy,
            count,
        })
        .collect();
    LeftOut {
        total: by.iter().map(|one| one.count).sum(),
        uptime_seconds: applying.shared.stream.clock.monotonic().0 / 1_000_000,
        by,
    }
}

/// Reads a query. Each parameter may occur once.
fn asked(query: &[(String, String)], now: SystemTime) -> Result<Asked, Failure> {
    let mut asked = Asked {
        filter: Filter::default(),
        page: Page {
            limit: LIMIT.0,
            before: None,
        },
    };
    for (at, (name, value)) in query.iter().enumerate() {
        if query[..at].iter().any(|(earlier, _)| earlier == name) {
            return Err(Failure::usage(format!("{name}: expected once")));
        }
        let Asked { filter, page } = &mut asked;
        match name.as_str() {
            "table" => filter.table = Some(value.clone()),
            "kind" => filter.kind = Some(one_of(name, value, &KINDS)?),
            "policy" => filter.policy = Some(policy_named(value).map_err(Failure::usage)?),
            "verdict" => filter.verdict = Some(one_of(name, value, &VERDICTS)?),
            "since" => filter.since = Some(since(value, now)?),
            "limit" => page.limit = number(name, value, LIMIT.1)?,
            "before" => page.before = Some(number(name, value, i64::MAX)?),
            _ => {
                return Err(Failure::usage(format!(
                    "unknown parameter {name:?}: expected table, kind, policy, verdict, since, limit or before"
                )));
            }
        }
    }
    Ok(asked)
}

fn one_of(name: &str, value: &str, known: &[&'static str]) -> Result<&'static str, Failure> {
    let found = known.iter().find(|one| **one == value).copied();
    found.ok_or_else(|| Failure::usage(format!("{name} {value:?}: expected one of {}", known.join(", "))))
}

fn number(name: &str, value: &str, most: i64) -> Result<i64, Failure> {
    let parsed = value.parse().ok().filter(|number| (1..=most).contains(number));
    parsed.ok_or_else(|| Failure::usage(format!("{name} {value:?}: expected a number from 1 to {most}")))
}

/// A length of time before now, or a time in UTC as RFC 3339 or PostgreSQL writes it.
fn since(value: &str, now: SystemTime) -> Result<SystemTime, Failure> {
    let ago = |length: Duration| now.checked_sub(length);
    let time = || humantime::parse_rfc3339_weak(value.strip_suffix("+00").unwrap_or(value)).ok();
    let parsed = humantime::parse_duration(value).ok().and_then(ago).or_else(time);
    parsed.filter(|time| *time >= SystemTime::UNIX_EPOCH).ok_or_else(|| {
        Failure::usage(format!(
            "since {value:?}: expected a length of time like 1h, or a time in UTC like 2026-01-31T12:00:00Z"
        ))
    })
}

#[cfg(test)]
mod tests;
