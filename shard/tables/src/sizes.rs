//! How large the shards are, and which one has a key.

use futures_util::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_context::error::Error;
use tokio_postgres::Client;

const CELLS: &str = "SELECT s::int2, CASE get_bit(serves, s) WHEN 1 THEN cell END FROM synapse.present_placement, generate_series(0, 255) AS s";
/// A query for each table. Together they read about 128 MB, and each at least 256 kB.
const SAMPLES: &str = "SELECT format('SELECT %s::int4, (count(*) / %s::numeric)::int8, (count(*) * %s::numeric / sum(count(*)) OVER ())::int8 \
           FROM ONLY %s c TABLESAMPLE SYSTEM (100 * %2$s) GROUP BY 1', shard, share, pg_total_relation_size(relation), relation), share < 1 \
      FROM (SELECT *, least(1, greatest(134217728 / sum(bytes) OVER (), 262144.0 / bytes)) AS share \
              FROM synapse.all_kinds, pg_relation_size(relation) AS bytes WHERE relkind = 'r' AND shard IS NOT NULL AND bytes > 0) AS tables";
const KEY_TYPES: &str = "SELECT key_type, array_agg(name ORDER BY name) FROM (\
    SELECT key_type, relation::text FROM synapse.all_kinds WHERE key_type IS NOT NULL AND NOT relispartition AND form !~ 'child' \
    UNION ALL SELECT 'text', quote_ident(name) || '.*' FROM synapse.tenants WHERE name = $1::text) AS keyed (key_type, name) GROUP BY 1 ORDER BY 1";

/// All shards.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Sizes {
    /// Whether the rows are estimated from a sample.
    pub sampled: bool,
    /// In the order of their numbers.
    pub shards: Vec<ShardSize>,
}

/// A shard's part of all sharded tables.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ShardSize {
    /// Its number.
    pub shard: u16,
    /// The cell that serves it.
    pub cell: Option<String>,
    /// Its rows.
    pub rows: u64,
    /// Each table's size with its indexes, divided by the shards' rows.
    pub bytes: u64,
}

/// Where a key is, in the tables whose shard keys have one type.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Location {
    /// `bigint` for all integers, `text` or `uuid`.
    pub key_type: String,
    /// The shard.
    pub shard: u16,
    /// The cell that serves it.
    pub cell: Option<String>,
    /// The tables.
    pub tables: Vec<String>,
}

/// Samples the tables that the session sees as sharded.
pub fn sizes(client: &Client) -> BoxFuture<'_, Result<Sizes, Error>> {
    Box::pin(async move {
        client.batch_execute("SET row_security = off; SET jit = off").await?;
        let (mut shards, mut sampled) = (Vec::new(), false);
        for row in client.query(CELLS, &[]).await? {
            shards.push(ShardSize {
                shard: row.try_get::<_, i16>(0)?.cast_unsigned(),
                cell: row.try_get(1)?,
                rows: 0,
                bytes: 0,
            });
        }
        for table in client.query(SAMPLES, &[]).await? {
            sampled |= table.try_get::<_, bool>(1)?;
            for row in client.query_typed(table.try_get(0)?, &[]).await? {
                let number = row.try_get::<_, Option<i32>>(0)?;
                if let Some(shard) = number.and_then(|number| shards.get_mut(number.cast_unsigned() as usize)) {
                    shard.rows += row.try_get::<_, i64>(1)?.cast_unsigned();
                    shard.bytes += row.try_get::<_, i64>(2)?.cast_unsigned();
                }
            }
        }
        Ok(Sizes { sampled, shards })
    })
}

/// One location for each type of shard key that `key` is a value of.
pub fn locate<'a>(client: &'a Client, key: &'a str) -> BoxFuture<'a, Result<Vec<Location>, Error>> {
    Box::pin(async move {
        let mut found = Vec::new();
        for row in client.query(KEY_TYPES, &[&key]).await? {
            let key_type: String = row.try_get(0)?;
            let sql = format!("{CELLS} WHERE s = synapse.shard_of($1::text::{key_type})");
            match client.query_one(&sql, &[&key]).await {
                Ok(place) => found.push(Location {
                    key_type,
                    shard: place.try_get::<_, i16>(0)?.cast_unsigned(),
                    cell: place.try_get(1)?,
                    tables: row.try_get(1)?,
                }),
                // Class 22 is that of invalid values.
                Err(error) if error.code().is_some_and(|code| code.code().starts_with("22")) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(found)
    })
}
