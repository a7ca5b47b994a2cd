use synapse_wal_types::PgTimestamp;
use tokio_postgres::Client;

use crate::session::holds;
use crate::{Error, Result};

/// The latest drop of a table of some name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DroppedTable {
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// Grows from drop to drop.
    pub id: i64,
    /// When the transaction began that dropped it.
    pub at: PgTimestamp,
}

/// Returns the tables that were dropped here, as far as this was noted. An earlier version does not note it.
///
/// # Errors
/// PostgreSQL's own.
pub async fn dropped_tables(client: &Client) -> Result<Vec<DroppedTable>> {
    let doing = "read which tables were dropped";
    if !holds(client, doing, "SELECT to_regclass('synapse.dropped') IS NOT NULL").await? {
        return Ok(Vec::new());
    }
    let sql = "SELECT DISTINCT ON (schema_name, table_name) schema_name, table_name, id, \
                      (extract(epoch FROM dropped_at - timestamptz '2000-01-01 00:00:00+00') * 1000000)::bigint \
                 FROM synapse.dropped WHERE column_name IS NULL ORDER BY schema_name, table_name, id DESC";
    let rows = client.query(sql, &[]).await.map_err(Error::doing(doing))?;
    let table = |row: &tokio_postgres::Row| DroppedTable {
        schema: row.get(0),
        name: row.get(1),
        id: row.get(2),
        at: PgTimestamp(row.get(3)),
    };
    Ok(rows.iter().map(table).collect())
}
