//! Whether the replicated tables hold rows.

use futures_util::future::BoxFuture;
use postgres_protocol::escape::escape_identifier;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_setup::SCHEMA;
use tokio_postgres::Client;

/// What the replicated tables hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rows {
    None,
    /// Only tables of extensions have some, like `spatial_ref_sys`. A copy may replace these.
    OfExtensions,
    Own,
}

/// The tables are those of the catalog that was read last.
pub(crate) async fn rows(shared: &Shared, client: &Client) -> Result<Rows, Error> {
    let (mut found, of_extension) = (
        Rows::None,
        "SELECT FROM pg_depend WHERE (classid, objid, deptype) = ('pg_class'::regclass, to_regclass($1), 'e')",
    );
    for table in &shared.directory().catalog.tables {
        let name = name(&table.schema, &table.name);
        if client
            .query_opt(&format!("SELECT FROM ONLY {name} LIMIT 1"), &[])
            .await?
            .is_none()
        {
            continue;
        } else if table.schema == SCHEMA || client.query_opt(of_extension, &[&name]).await?.is_none() {
            return Ok(Rows::Own);
        }
        found = Rows::OfExtensions;
    }
    Ok(found)
}

/// How many replicated tables hold rows, and how many rows.
pub fn count_rows<'a>(shared: &'a Shared, client: &'a Client) -> BoxFuture<'a, Result<(usize, u64), Error>> {
    Box::pin(async move {
        let (mut tables, mut rows) = (0, 0_u64);
        for table in &shared.directory().catalog.tables {
            let sql = format!("SELECT count(*) FROM ONLY {}", name(&table.schema, &table.name));
            let count: i64 = client.query_one(&sql, &[]).await?.try_get(0)?;
            if count > 0 {
                tables += 1;
                rows = rows.saturating_add(count.unsigned_abs());
            }
        }
        Ok((tables, rows))
    })
}

/// A table's name for SQL.
pub(super) fn name(schema: &str, table: &str) -> String {
    format!("{}.{}", escape_identifier(schema), escape_identifier(table))
}
