//! The law **nothing exists on one server alone**: what breaks it here. Commands that would lose it are refused.

use synapse_engine_setup::excluded;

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
    let with_objects = !excluded(&exclusions(shared), "pg_catalog", "pg_largeobject");
    let sql = "SELECT ARRAY(SELECT format('only %s has %s', $1::text, it) FROM synapse.only_here($2) AS it)";
    let row = session
        .query_one(sql, &[&shared.me.node.as_str(), &with_objects])
        .await?;
    Ok(row.try_get(0)?)
}
