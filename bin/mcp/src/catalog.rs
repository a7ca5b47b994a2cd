//! `list_tables` and `describe_table`.

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::database::{Database, Transaction};

const CONSTRAINTS: &str = "SELECT pg_catalog.to_json(pg_catalog.pg_get_constraintdef(oid)) FROM pg_catalog.pg_constraint \
    WHERE conrelid = pg_catalog.to_regclass($1) AND contype IN ('p', 'u', 'f', 'c', 'x') AND conname !~ '^synapse_' \
      AND (conparentid = 0 OR contype <> 'f') ORDER BY contype <> 'p', conname";
const INDEXES: &str = "SELECT pg_catalog.to_json(pg_catalog.pg_get_indexdef(indexrelid)) FROM pg_catalog.pg_index \
    WHERE indrelid = pg_catalog.to_regclass($1) ORDER BY indexrelid";

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct List {
    /// Only tables whose schema.name contains this text
    #[serde(default)]
    containing: String,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Describe {
    /// Its name as SQL has it, like public.orders
    table: String,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Tables {
    tables: Vec<Table>,
    /// Null if these are all. Otherwise why the rest is missing
    cut: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Table {
    /// As SQL has it
    pub(crate) name: String,
    kind: String,
    comment: Option<String>,
    /// `sharded`, `reference`, or null
    distribution: Option<String>,
    /// A query that names one value of this column is the fastest
    shard_key: Option<String>,
    may_insert: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Description {
    table: Table,
    columns: Vec<Column>,
    /// The primary key, unique keys, foreign keys and checks
    constraints: Vec<String>,
    indexes: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) r#type: String,
    nullable: bool,
    default: Option<String>,
    comment: Option<String>,
    pub(crate) may_select: bool,
}

impl List {
    pub(crate) async fn run(&self, database: &Database) -> Result<Tables, Error> {
        let (mut transaction, limits) = (database.read().await?, database.limits);
        let values = [&self.containing, "", &(limits.rows + 1).to_string()];
        let mut tables: Vec<Table> = transaction.documents(include_str!("tables.sql"), &values).await?;
        transaction.end().await;
        let (found, mut bytes) = (tables.len(), 0);
        tables.truncate(limits.rows);
        tables.retain(|table| {
            bytes += serde_json::json!(table).to_string().len();
            bytes <= limits.bytes
        });
        let cut = (tables.len() < found).then(|| "there are more tables; narrow the list with `containing`".to_owned());
        Ok(Tables { tables, cut })
    }
}

impl Describe {
    pub(crate) async fn run(&self, database: &Database) -> Result<Description, Error> {
        let mut transaction = database.read().await?;
        let table = transaction.table(&self.table).await?;
        let description = Description {
            columns: transaction.columns(&table).await?,
            constraints: transaction.documents(CONSTRAINTS, &[&table.name]).await?,
            indexes: transaction.documents(INDEXES, &[&table.name]).await?,
            table,
        };
        transaction.end().await;
        Ok(description)
    }
}

impl Transaction {
    /// The server reads the name, and prints the one that is put into statements.
    pub(crate) async fn table(&mut self, name: &str) -> Result<Table, Error> {
        let mut found = self.documents(include_str!("tables.sql"), &["", name, "1"]).await?;
        found.pop().filter(|_| !name.is_empty()).ok_or_else(|| {
            Error::Refused(format!(
                "there is no table {name} that this role may use; hint: `list_tables` has the names"
            ))
        })
    }

    pub(crate) async fn columns(&mut self, table: &Table) -> Result<Vec<Column>, Error> {
        self.documents(include_str!("columns.sql"), &[&table.name]).await
    }

    async fn documents<T: DeserializeOwned>(&mut self, sql: &str, values: &[&str]) -> Result<Vec<T>, Error> {
        let rows = self.ask(sql, values).await?.into_iter();
        let read: Result<_, _> = rows.map(|[it]| serde_json::from_str(&it.unwrap_or_default())).collect();
        read.map_err(|error| Error::Refused(format!("cannot read the catalogue: {error}")))
    }
}
