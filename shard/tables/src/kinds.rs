//! Reads and writes the kinds of tables.

use std::fmt;

use futures_util::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_context::error::Error;
use synapse_engine_identity::CellName;
use synapse_engine_setup::HAS_KINDS;
use tokio_postgres::Client;

const NAMED: &str = "SELECT c.oid::regclass::text FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
    WHERE relkind IN ('r', 'p') AND NOT synapse.is_local_schema(nspname) \
      AND $1::text IN (relname, nspname || '.' || relname, c.oid::regclass::text) ORDER BY 1";
/// The daemon's sessions replicate no schema change otherwise. This one waits for the DDL lock, and for the tables' writers.
const SETTINGS: &str = "SET synapse.ddl = replicate; SET lock_timeout = '10s'";

/// Where a table's rows are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// In the cell `main`.
    Unsharded,
    /// Each in the cell of its shard.
    Sharded,
    /// In every cell.
    Reference,
}

/// A table and its kind, or a schema and the kind of all its tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TableKind {
    /// The table. With `by_schema`, a request and its plan name the schema here.
    pub table: String,
    /// Its kind.
    pub kind: Kind,
    /// The column that decides the shard of a row. Only a sharded table has one, unless it is a child.
    #[serde(default)]
    pub shard_key: Option<String>,
    /// For a child: the column of the foreign key whose row decides its shard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows: Option<String>,
    /// Whether a unique or exclusion constraint may hold in each cell only.
    #[serde(default)]
    pub per_cell: bool,
    /// In a request: the indexes of those that may. They get the comment `synapse: per cell`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys_per_cell: Vec<String>,
    /// Whether the name of the schema is the shard key, in place of a column.
    #[serde(default)]
    pub by_schema: bool,
}

impl TableKind {
    /// A table of this kind, without a key.
    #[must_use]
    pub fn of(table: &str, kind: Kind) -> Self {
        TableKind {
            table: table.to_owned(),
            kind,
            shard_key: None,
            follows: None,
            per_cell: false,
            keys_per_cell: Vec::new(),
            by_schema: false,
        }
    }

    pub(crate) fn sharded(table: &str, key: &str) -> Self {
        TableKind {
            shard_key: Some(key.to_owned()),
            ..TableKind::of(table, Kind::Sharded)
        }
    }
}

impl fmt::Display for TableKind {
    /// The kind, without the table.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Kind::Unsharded => f.write_str("unsharded"),
            Kind::Reference => f.write_str("reference"),
            Kind::Sharded if self.by_schema => f.write_str("sharded by schema"),
            Kind::Sharded => {
                let rest = if self.per_cell { ", unique per cell" } else { "" };
                match &self.follows {
                    Some(column) => write!(f, "child by {column}{rest}"),
                    None => write!(f, "sharded by {}{rest}", self.shard_key.as_deref().unwrap_or_default()),
                }
            }
        }
    }
}

/// In the form of `synapse.declared`.
pub(crate) fn json(tables: &[TableKind]) -> String {
    let declared = |it: &TableKind| match it.by_schema {
        true => serde_json::json!({ "schema": it.table, "kind": it.kind }),
        false => serde_json::json!(it),
    };
    serde_json::Value::from_iter(tables.iter().map(declared)).to_string()
}

/// The tables that have this name, with or without its schema. The names that it returns are SQL.
pub fn named<'a>(client: &'a Client, name: &'a str) -> BoxFuture<'a, Result<Vec<String>, Error>> {
    Box::pin(async move {
        let rows = client.query(NAMED, &[&name]).await?;
        rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
    })
}

/// Commits the kinds as one schema change. The server's error says why it cannot.
pub fn change<'a>(client: &'a Client, tables: &'a [TableKind]) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        client.batch_execute(SETTINGS).await?;
        let sql = "SELECT synapse.change_kinds($1::text::jsonb)";
        client.execute(sql, &[&json(tables)]).await?;
        Ok(())
    })
}

/// The sharded and reference tables, for [`import`]. `None` if there are none.
pub fn export(client: &Client) -> BoxFuture<'_, Result<Option<String>, Error>> {
    Box::pin(async move {
        if client.query_opt(HAS_KINDS, &[]).await?.is_none() {
            return Ok(None);
        }
        let sql = "SELECT nullif(kinds, '[]')::text FROM synapse.declared";
        Ok(client.query_one(sql, &[]).await?.try_get(0)?)
    })
}

/// Gives this database the kinds of another node, in place of its own.
pub fn import<'a>(client: &'a Client, kinds: Option<&'a str>) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        if kinds.is_some() || export(client).await?.is_some() {
            let sql = "SELECT synapse.copy_kinds($1::text::jsonb)";
            client.execute(sql, &[&kinds.unwrap_or("[]")]).await?;
        }
        Ok(())
    })
}

/// Tells the server which cell it is in. Until its first move, a cell other than `main` serves no shard.
pub fn record_cell(client: &Client, cell: CellName) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(async move {
        if client.query_opt(HAS_KINDS, &[]).await?.is_some() {
            let sql = "UPDATE synapse.node SET cell = $1 WHERE cell <> $1";
            client.execute(sql, &[&cell.as_str()]).await?;
        } else if !cell.is_main() {
            return Err(Error::Refused(format!(
                "the schema synapse is too old for cell {cell}; hint: run the script of `synapsed --admin-script` as superuser"
            )));
        }
        Ok(())
    })
}
