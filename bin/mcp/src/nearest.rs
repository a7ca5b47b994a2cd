//! `nearest_vectors`.

use std::collections::BTreeMap;

use bytes::BytesMut;
use postgres_protocol::escape::escape_identifier;
use postgres_types::{ToSql, Type};
use schemars::JsonSchema;
use serde::Deserialize;
use synapse_wal_client::Parameter;

use crate::Error;
use crate::catalog::Column;
use crate::database::Database;
use crate::query::{Answer, answer};
use crate::value::Exact;

/// No index has this order.
const WITHOUT_INDEX: &str = " + 0";

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Nearest {
    /// Its name as SQL has it, like public.documents
    table: String,
    /// A column of pgvector's type vector
    column: String,
    vector: Vec<f32>,
    /// An index serves only the distance that it was built for. The default is l2
    #[serde(default)]
    distance: Distance,
    /// How many rows
    #[serde(default = "ten")]
    limit: u16,
    /// The columns to return, before the distance. The default is all but the vector
    #[serde(default)]
    columns: Vec<String>,
    /// Only rows with these values, by column
    #[serde(default)]
    filter: BTreeMap<String, Exact>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
enum Distance {
    #[default]
    L2,
    Cosine,
    NegativeInnerProduct,
    L1,
}

const fn ten() -> u16 {
    10
}

impl Nearest {
    /// An index looks at a fixed number of rows, and the filter may leave too few of them. Then all rows are searched.
    pub(crate) async fn run(&self, database: &Database) -> Result<Answer, Error> {
        let found = self.search(database, "").await?;
        match found.has_fewer_than(self.limit.into()) {
            true => self.search(database, WITHOUT_INDEX).await,
            false => Ok(found),
        }
    }

    /// `suffix` follows the distance in `ORDER BY`.
    async fn search(&self, database: &Database, suffix: &str) -> Result<Answer, Error> {
        let mut transaction = database.read().await?;
        let table = transaction.table(&self.table).await?;
        let (sql, values) = self.statement(&table.name, &transaction.columns(&table).await?, suffix)?;
        // An HNSW index returns no more rows than this.
        let search = format!(
            "SELECT pg_catalog.set_config('hnsw.ef_search', greatest(least({}, 1000), \
             coalesce(NULLIF(pg_catalog.current_setting('hnsw.ef_search', true), '')::int, 40))::text, true)",
            self.limit
        );
        transaction.0.query(&search).await?;
        answer(transaction, database.limits, &sql, &values).await
    }

    fn statement(&self, table: &str, columns: &[Column], suffix: &str) -> Result<(String, Vec<Parameter>), Error> {
        let found = columns.iter().find(|it| it.name == self.column);
        let Some(schema) = found.and_then(|it| schema_of_vector(&it.r#type)) else {
            return Err(Error::Refused(format!(
                "{table} has no column {} of the type vector; hint: see `describe_table`, and use `query` for other types",
                self.column
            )));
        };
        let mut vector = BytesMut::new();
        let encoded = pgvector::Vector::from(self.vector.clone()).to_sql(&Type::UNKNOWN, &mut vector);
        encoded.map_err(|_| Error::Refused("the vector has too many dimensions".to_owned()))?;
        let others = columns.iter().filter(|it| it.may_select && it.name != self.column);
        let others = others.map(|it| &it.name).filter(|_| self.columns.is_empty());
        let list = Vec::from_iter(self.columns.iter().chain(others).map(|it| escape_identifier(it) + ", "));
        let column = escape_identifier(&self.column);
        let (mut conditions, mut values) = (
            vec![format!("{column} IS NOT NULL")],
            vec![Parameter::Binary(vector.freeze())],
        );
        for (name, Exact(value)) in &self.filter {
            let name = escape_identifier(name);
            if *value == Parameter::Null {
                conditions.push(format!("{name} IS NULL"));
            } else {
                values.push(value.clone());
                conditions.push(format!("{name} = ${}", values.len()));
            }
        }
        let operator = match self.distance {
            Distance::L2 => "<->",
            Distance::Cosine => "<=>",
            Distance::NegativeInnerProduct => "<#>",
            Distance::L1 => "<+>",
        };
        let operator = match schema {
            "" => operator.to_owned(),
            _ => format!("OPERATOR({schema}{operator})"),
        };
        let (list, conditions, limit) = (list.concat(), conditions.join(" AND "), self.limit);
        let sql = format!(
            "SELECT {list}{column} {operator} $1 AS distance FROM {table} WHERE {conditions} ORDER BY ({column} {operator} $1){suffix} LIMIT {limit}"
        );
        Ok((sql, values))
    }
}

/// What precedes the name of pgvector's type: its schema and a dot, unless that is in the search path. Its operators are there too.
fn schema_of_vector(type_sql: &str) -> Option<&str> {
    let bare = type_sql.strip_suffix(')').and_then(|it| it.rsplit_once('('));
    let schema = bare.map_or(type_sql, |(name, _)| name).strip_suffix("vector")?;
    (schema.is_empty() || schema.ends_with('.')).then_some(schema)
}
