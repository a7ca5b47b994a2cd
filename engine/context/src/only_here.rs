//! The law **nothing exists on one server alone**: what breaks it here. Commands that would lose it are refused.

use synapse_engine_setup::excluded;
use tokio_postgres::Client;

use crate::error::Error;
use crate::shared::Shared;
use crate::sql;
use crate::tables::exclusions;

/// One sentence for each such thing, with the way out.
///
/// # Errors
/// When the server does not answer.
pub async fn only_here(shared: &Shared) -> Result<Vec<String>, Error> {
    let session = sql::connect(shared, "inventory").await?;
    let is_installed = "SELECT WHERE to_regproc('synapse.only_here') IS NOT NULL";
    if session.query_opt(is_installed, &[]).await?.is_none() {
        return Ok(Vec::new());
    }
    let (exclusions, mut catalogues) = (exclusions(shared), vec!["pg_largeobject", "pg_shseclabel"]);
    catalogues.retain(|name| excluded(&exclusions, "pg_catalog", name));
    let (_, databases) = other_databases(shared, &session).await?;
    let sql = "SELECT ARRAY(SELECT format('only %s has %s', $1::text, it) FROM synapse.only_here($2, $3) AS it)";
    let row = session
        .query_one(sql, &[&shared.me.node.as_str(), &catalogues, &databases])
        .await?;
    Ok(row.try_get(0)?)
}

/// The server's other databases that have tables and no daemon: those that are not declared local, and those that
/// `[endpoint] local-databases` names.
///
/// # Errors
/// When the server does not answer.
pub async fn other_databases(shared: &Shared, session: &Client) -> Result<(Vec<String>, Vec<String>), Error> {
    let sql = "SELECT ARRAY(SELECT it::text FROM synapse.other_databases() AS it)";
    let all: Vec<String> = session.query_one(sql, &[]).await?.try_get(0)?;
    let is_declared = |name: &str| shared.config.endpoint.iter().any(|it| it.is_local_database(name));
    Ok(all.into_iter().partition(|name| !is_declared(name)))
}
