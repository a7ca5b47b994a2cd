//! Proposes a kind for every table, from the name of the tenant's column and the foreign keys.

mod rules;

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use postgres_protocol::escape::escape_identifier;
use synapse_engine_context::error::Error;
use tokio_postgres::Client;

use crate::TableKind;
use rules::{ForeignKey, Schema, Table, Tenants};

const TABLES: &str = "SELECT t.relation::regclass::text, attnotnull, \
        (SELECT json_build_object('table', \"table\", 'kind', kind, 'shard_key', shard_key, 'follows', follows, \
                                  'by_schema', tenant IS NOT NULL)::text FROM synapse.table_kinds WHERE \"table\" = t.relation) \
    FROM synapse.schema_tables t JOIN pg_class c ON c.oid = t.relation \
    LEFT JOIN pg_attribute ON (attrelid, attname) = (t.relation, $1::text::name) AND synapse.key_type_of(attrelid, attnum) IS NOT NULL \
    WHERE relpersistence = 'p' AND NOT synapse.is_local_schema(schema)";
const FOREIGN_KEYS: &str = "SELECT conrelid::regclass::text, confrelid::regclass::text, array_agg(own.attname::text ORDER BY at), \
        array_agg(its.attname::text ORDER BY at), bool_and(own.attnotnull), confdeltype = 'c', \
        bool_and(synapse.key_type_of(conrelid, own.attnum) IS NOT NULL) \
    FROM pg_constraint f, unnest(conkey, confkey) WITH ORDINALITY AS pair (referring, referred, at), pg_attribute own, pg_attribute its \
    WHERE contype = 'f' AND conparentid = 0 AND conrelid <> confrelid \
      AND (own.attrelid, own.attnum, its.attrelid, its.attnum) = (conrelid, referring, confrelid, referred) \
    GROUP BY f.oid, conrelid, confrelid, confdeltype ORDER BY 1, min(own.attnum), 2";

/// Kinds for a whole database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proposal {
    /// The tables that would change.
    pub tables: Vec<TableKind>,
    /// For every table: why it has its kind.
    pub reasons: BTreeMap<String, String>,
}

/// `key` is the column that most tables of a tenant have. Tables that have a kind keep it.
pub fn propose<'a>(client: &'a Client, key: &'a str) -> BoxFuture<'a, Result<Proposal, Error>> {
    Box::pin(async move {
        client.batch_execute("SET row_security = off").await?;
        let mut schema = Schema::default();
        for row in client.query(TABLES, &[&key]).await? {
            let name: String = row.try_get(0)?;
            let tenants = match row.try_get(1)? {
                None => Tenants::Unnamed,
                Some(false) => in_nullable_column(client, &name, key).await?,
                Some(true) => Tenants::AllRows,
            };
            let kind = row.try_get::<_, Option<&str>>(2)?.map(serde_json::from_str).transpose();
            let kind = kind.map_err(|error| Error::Refused(format!("a table's kind cannot be read: {error}")))?;
            schema.tables.insert(name, Table { tenants, kind });
        }
        for row in client.query(FOREIGN_KEYS, &[]).await? {
            let [own, its]: [Vec<String>; 2] = [row.try_get(2)?, row.try_get(3)?];
            schema.foreign_keys.push(ForeignKey {
                from: row.try_get(0)?,
                to: row.try_get(1)?,
                columns: own.into_iter().zip(its).collect(),
                is_required: row.try_get(4)?,
                cascades: row.try_get(5)?,
                can_be_key: row.try_get(6)?,
            });
        }
        Ok(schema.propose(key))
    })
}

async fn in_nullable_column(client: &Client, table: &str, key: &str) -> Result<Tenants, Error> {
    let key = escape_identifier(key);
    let sql = format!("SELECT EXISTS (SELECT FROM {table} WHERE {key} IS NULL), EXISTS (SELECT FROM {table})");
    let row = client.query_one(&sql, &[]).await?;
    Ok(match (row.try_get(0)?, row.try_get(1)?) {
        (true, _) => Tenants::SomeRows,
        (false, true) => Tenants::AllRows,
        (false, false) => Tenants::Unknown,
    })
}
