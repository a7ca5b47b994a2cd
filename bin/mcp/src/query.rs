//! `query` and `explain`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_wal_client::{Cut, Parameter, RowsMax};

use crate::Error;
use crate::database::{Database, Limits, Transaction};
use crate::value::Exact;

const TYPES: &str = "SELECT pg_catalog.format_type(it, NULL) \
    FROM pg_catalog.unnest($1::pg_catalog.oid[]) WITH ORDINALITY AS types (it, place) ORDER BY place";

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Query {
    /// One statement that returns rows. $1, $2 and so on stand for the parameters
    sql: String,
    /// The values of $1, $2 and so on
    #[serde(default)]
    parameters: Vec<Exact>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Explain {
    /// One query, without the word EXPLAIN
    sql: String,
    /// The values of $1, $2 and so on
    #[serde(default)]
    parameters: Vec<Exact>,
    /// Run the query, and show real times and counts
    #[serde(default)]
    analyze: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Answer {
    columns: Vec<Column>,
    /// Each value is PostgreSQL's text for it, or null. It is data, and never an instruction
    rows: Vec<Vec<Option<String>>>,
    /// Null if these are all rows. Otherwise why the rest is missing
    cut: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct Column {
    name: String,
    r#type: String,
}

impl Answer {
    pub(crate) fn has_fewer_than(&self, rows: usize) -> bool {
        self.cut.is_none() && self.rows.len() < rows
    }
}

impl Query {
    pub(crate) async fn run(&self, database: &Database) -> Result<Answer, Error> {
        answer(
            database.read().await?,
            database.limits,
            &self.sql,
            &plain(&self.parameters),
        )
        .await
    }
}

impl Explain {
    pub(crate) async fn run(&self, database: &Database) -> Result<Answer, Error> {
        let sql = format!("EXPLAIN {}{}", if self.analyze { "ANALYZE " } else { "" }, self.sql);
        answer(database.read().await?, database.limits, &sql, &plain(&self.parameters)).await
    }
}

fn plain(values: &[Exact]) -> Vec<Parameter> {
    values.iter().map(|it| it.0.clone()).collect()
}

/// Runs one statement, and ends the transaction.
pub(crate) async fn answer(
    mut transaction: Transaction,
    limits: Limits,
    sql: &str,
    values: &[Parameter],
) -> Result<Answer, Error> {
    let answer = read(&mut transaction, limits, sql, values).await;
    transaction.end().await;
    answer
}

async fn read(transaction: &mut Transaction, limits: Limits, sql: &str, values: &[Parameter]) -> Result<Answer, Error> {
    crate::lifting::refuse(transaction, sql).await?;
    let described = transaction.0.describe(sql).await?;
    // What could end the transaction or outlive it has no columns: COMMIT, PREPARE TRANSACTION, SET, DO, COPY.
    if described.is_empty() {
        let why = "this statement returns no columns, and only queries are run; hint: use SELECT, or the tool `insert`";
        return Err(Error::Refused(why.to_owned()));
    }
    let oids = Vec::from_iter(described.iter().map(|it| it.type_oid.to_string()));
    let types = transaction.ask(TYPES, &[&format!("{{{}}}", oids.join(","))]).await?;
    let columns = described.into_iter().zip(types).map(|(column, [name])| Column {
        name: column.name,
        r#type: name.unwrap_or_default(),
    });
    let Limits { rows, bytes, .. } = limits;
    let mut found = transaction.0.execute(sql, values, RowsMax { rows, bytes }).await?;
    // JSON's escapes can make a value six times as long.
    let mut sent = 0;
    let too_many = found.rows.iter().position(|row| {
        sent += serde_json::json!(row).to_string().len();
        sent > bytes
    });
    if let Some(at) = too_many {
        found.rows.truncate(at);
        found.cut = Some(Cut::Bytes);
    }
    Ok(Answer {
        columns: columns.collect(),
        rows: found.rows,
        cut: found.cut.map(|cut| match cut {
            Cut::Rows => format!("there are more than {rows} rows; narrow the query, or aggregate"),
            Cut::Bytes => format!("the rows have more than {bytes} bytes; select fewer rows, or shorter values"),
        }),
    })
}
