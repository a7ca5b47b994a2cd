use std::collections::HashMap;

use tokio_postgres::Client;

use crate::{Error, Result};

/// The earlier names of columns, the latest first, by the OID of the table and the number of the column.
pub type FormerNames = HashMap<(u32, i16), Vec<String>>;

/// Returns the columns that were renamed on this node alone, as far as this was noted. An earlier version does not note it.
///
/// # Errors
/// PostgreSQL's own.
pub async fn former_names(client: &Client) -> Result<FormerNames> {
    let doing = || Error::doing("read which columns were renamed");
    let is_noted = "SELECT WHERE to_regclass('synapse.renamed') IS NOT NULL";
    if client.query_typed(is_noted, &[]).await.map_err(doing())?.is_empty() {
        return Ok(FormerNames::new());
    }
    let sql = "SELECT relation, number, array_agg(old_name ORDER BY id DESC) FROM synapse.renamed GROUP BY 1, 2";
    let rows = client.query_typed(sql, &[]).await.map_err(doing())?;
    Ok(rows.iter().map(|row| ((row.get(0), row.get(1)), row.get(2))).collect())
}
