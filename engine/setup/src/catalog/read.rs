use synapse_wal_types::Oid;
use tokio_postgres::{Client, GenericClient, Statement};

use super::{Catalog, LeftOut, Reason, Table};
use crate::{Error, Pattern, Result, sql};

/// Reads the catalogue in one query. In a transaction, the result is what that transaction sees.
///
/// # Errors
/// PostgreSQL's own.
pub async fn catalog<C: GenericClient>(client: &mut C, exclude: &[Pattern]) -> Result<Catalog> {
    let doing = "read the catalogue";
    // The server qualifies type names only if the search path is bare. The setting ends with this transaction, which is
    // rolled back.
    let transaction = client.transaction().await.map_err(Error::doing(doing))?;
    transaction
        .batch_execute("SET LOCAL search_path = pg_catalog, pg_temp")
        .await
        .map_err(Error::doing(doing))?;
    let catalog = catalog_of(&transaction, None, exclude).await?;
    transaction.rollback().await.map_err(Error::doing(doing))?;
    Ok(catalog)
}

/// Reads the tables that have one of these names in any schema, or all. The session's search path must be bare.
///
/// # Errors
/// PostgreSQL's own.
pub async fn catalog_of<C: GenericClient>(client: &C, names: Option<&[&str]>, exclude: &[Pattern]) -> Result<Catalog> {
    let rows = client
        .query(&sql::CATALOG.replace("{version}", sql::VERSION), &[&names])
        .await
        .map_err(Error::doing("read the catalogue"))?;
    let mut catalog = Catalog {
        tables: Vec::new(),
        why_not_replicated: Vec::new(),
    };
    for row in rows {
        let table: Table = serde_json::from_str(row.get(0)).map_err(|error| Error::answer("a table", error))?;
        let reason = match exclude
            .iter()
            .find(|pattern| pattern.matches(&table.schema, &table.name))
        {
            Some(pattern) => Some(Reason::Excluded(pattern.to_string())),
            None => reason(row.get(1))?,
        };
        match reason {
            None => catalog.tables.push(table),
            Some(reason) => {
                catalog.why_not_replicated.push(LeftOut {
                    schema: table.schema,
                    name: table.name,
                    reason,
                });
            }
        }
    }
    // PostgreSQL sorts names by bytes, and so do we: `find` depends on it.
    catalog
        .tables
        .sort_by(|a, b| (&a.schema, &a.name).cmp(&(&b.schema, &b.name)));
    Ok(catalog)
}

/// Reads the current version of a table's definition.
#[derive(Debug, Default)]
pub struct Versions(Option<Statement>);

impl Versions {
    /// Returns the current version of a table's definition ([`crate::TABLE_VERSION`]). `None` if the table does not
    /// exist any more.
    ///
    /// # Errors
    /// PostgreSQL's own.
    pub async fn of(&mut self, client: &Client, table: Oid) -> Result<Option<String>> {
        let doing = || Error::doing("look whether a table was altered");
        let statement = match &self.0 {
            Some(known) => known.clone(),
            None => {
                let sql = format!("SELECT {} FROM pg_class rel WHERE rel.oid = $1", sql::VERSION);
                self.0.insert(client.prepare(&sql).await.map_err(doing())?).clone()
            }
        };
        let row = client.query_opt(&statement, &[&table.0]).await.map_err(doing())?;
        Ok(row.and_then(|row| row.get(0)))
    }
}

fn reason(kind: &str) -> Result<Option<Reason>> {
    Ok(match kind {
        "replicated" => None,
        "partitioned" => Some(Reason::Partitioned),
        "unlogged" => Some(Reason::Unlogged),
        "temporary" => Some(Reason::Temporary),
        "foreign" => Some(Reason::Foreign),
        "foreign_partition" => Some(Reason::ForeignPartition),
        other => return Err(Error::answer("a table", format!("unknown kind {other:?}"))),
    })
}
