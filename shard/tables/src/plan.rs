//! Tries new kinds in a transaction that never commits.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use postgres_protocol::escape::escape_identifier;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_context::error::Error;
use synapse_engine_setup::HAS_CHILDREN;
use tokio_postgres::Client;
use tokio_postgres::error::{DbError, SqlState};

use crate::kinds::json;
use crate::{Kind, Sizes, TableKind, sizes};

const TRIGGERS: &str = "SELECT DISTINCT format('%I of %s', conname, root) FROM synapse.unpaired \
    JOIN synapse.all_kinds USING (relation) WHERE is_child AND (form !~ 'child' OR columns <> ARRAY[key]) AND roots && $1::text[]::regclass[]::oid[] ORDER BY 1";
/// True for those that `main` can lend. The schema of version 0.2.0 has this view too.
const SEQUENCES: &str = "SELECT DISTINCT sequence::regclass::text, seqincrement > 0 AND seqcache = 1 AND NOT seqcycle \
    FROM synapse.numbered JOIN pg_sequence ON seqrelid = sequence WHERE relation = ANY ($1::text[]::regclass[]) ORDER BY 1";
const UNIQUE_KEYS: &str = "SELECT format('%I of %s', index_name, root::regclass) FROM synapse.checked_keys \
    WHERE relation = ANY ($1::text[]::regclass[]) AND (drawn IS NULL OR (root, drawn) NOT IN (\
        SELECT relation, attnum FROM synapse.id_columns WHERE never_repeats \
        UNION ALL SELECT attrelid, attnum FROM pg_attribute WHERE atttypid = 'uuid'::regtype)) ORDER BY 1";
const SEE_PARTS: &str = "SELECT format('%I of %s', tgname, tgrelid::regclass) FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid \
    JOIN synapse.kinds ON (relation::oid, kind) = (tgrelid, 'sharded') WHERE relation = ANY ($1::text[]::regclass[]) \
    AND NOT tgisinternal AND prosrc ~* '(current_query|statement_timestamp) *[(]' ORDER BY 1";
const PER_CELL: &str = "SELECT string_agg(format('COMMENT ON INDEX %s.%I IS ''synapse: per cell''; ', relnamespace::regnamespace, it), '') \
    FROM pg_class, unnest($2::text[]) AS it WHERE oid = $1::text::regclass";
const HAS_CELLS: &str = "SELECT WHERE synapse.other_cells() <> '{}'";

/// What new kinds would mean.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Plan {
    /// The tables, with their new kinds.
    pub tables: Vec<TableKind>,
    /// Of a proposal: why each table of the database has its kind.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reasons: BTreeMap<String, String>,
    /// What has to change first.
    pub obstacles: Vec<Obstacle>,
    /// With several cells: the SQL that makes the change through an endpoint. The need for that is the last obstacle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statements: Option<String>,
    /// Their foreign keys that do not pair the shard keys of their tables. A trigger checks each of their rows.
    pub checked_foreign_keys: Vec<String>,
    /// Their unique keys for whose new values all other cells are asked.
    #[serde(default)]
    pub checked_unique_keys: Vec<String>,
    /// Their sequences whose numbers cells share. Those of two cells follow time only within a second.
    #[serde(default)]
    pub shared_sequences: Vec<String>,
    /// Their sequences of which each cell gets a range, because they have a cache, cycle or descend.
    #[serde(default)]
    pub ranged_sequences: Vec<String>,
    /// Their triggers that ask for the text or the time of their statement, and get those of their cell's part.
    #[serde(default)]
    pub triggers_that_see_parts: Vec<String>,
    /// The writes and calls that will be refused because of their triggers and functions, once other cells have shards.
    #[serde(default)]
    pub refused_code: Vec<String>,
    /// The shards of all sharded tables afterwards.
    pub sizes: Sizes,
    /// Whether all nodes have the new kinds now.
    pub done: bool,
}

/// Something that several cells could not keep.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Obstacle {
    /// The table that has it.
    pub table: String,
    /// What it is.
    pub why: String,
    /// What to do.
    pub hint: String,
}

/// Changes nothing, and blocks no write. After an error the session must be dropped.
pub fn plan(client: &Client, tables: Vec<TableKind>) -> BoxFuture<'_, Result<Plan, Error>> {
    Box::pin(async move {
        let is_new = client.query_opt(HAS_CHILDREN, &[]).await?.is_some();
        let misplaced = misplaced(client, if is_new { &tables } else { &[] }).await?;
        suppose(client, &tables).await?;
        let names = Vec::from_iter(tables.iter().filter(|it| !it.by_schema).map(|it| &it.table));
        let triggers = client.query(TRIGGERS, &[&names]).await?;
        let see_parts = client.query(SEE_PARTS, &[&names]).await?;
        let (mut shared_sequences, mut ranged_sequences) = (Vec::new(), Vec::new());
        for row in client.query(SEQUENCES, &[&names]).await? {
            match row.try_get(1)? {
                true => shared_sequences.push(row.try_get(0)?),
                false => ranged_sequences.push(row.try_get(0)?),
            }
        }
        let unique_keys = match is_new {
            true => client.query(UNIQUE_KEYS, &[&names]).await?,
            false => Vec::new(),
        };
        let mut obstacles = obstacles(client).await?;
        obstacles.extend(misplaced);
        let statements = match client.query_opt(HAS_CELLS, &[]).await? {
            Some(_) => Some(statements(client, &tables).await?),
            None => None,
        };
        obstacles.extend(tables.first().zip(statements.as_deref()).map(needs_endpoint));
        let plan = Plan {
            tables,
            reasons: BTreeMap::new(),
            obstacles,
            statements,
            checked_unique_keys: unique_keys.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?,
            checked_foreign_keys: triggers.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?,
            shared_sequences,
            ranged_sequences,
            triggers_that_see_parts: see_parts.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?,
            refused_code: Vec::new(),
            sizes: sizes(client).await?,
            done: false,
        };
        client.batch_execute("ROLLBACK").await?;
        Ok(plan)
    })
}

/// Begins a transaction in which the tables have these kinds. The caller rolls it back.
pub fn suppose<'a>(client: &'a Client, tables: &'a [TableKind]) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        client.batch_execute("BEGIN; SET LOCAL row_security = off").await?;
        let write = "SELECT synapse.write_kinds($1::text::jsonb)";
        client.execute(write, &[&json(tables)]).await?;
        Ok(())
    })
}

/// The tables whose rows would be in the wrong cell.
async fn misplaced(client: &Client, tables: &[TableKind]) -> Result<Vec<Obstacle>, Error> {
    let (check, mut found) = ("SELECT synapse.refuse_misplaced($1::text::jsonb)", Vec::new());
    for table in tables {
        let Err(error) = client.execute(check, &[&json(std::slice::from_ref(table))]).await else {
            continue;
        };
        let is_refusal = |it: &&DbError| *it.code() == SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE;
        let Some(refusal) = error.as_db_error().filter(is_refusal) else {
            return Err(error.into());
        };
        found.push(Obstacle {
            table: table.table.clone(),
            why: refusal
                .message()
                .trim_start_matches("schema change refused: ")
                .to_owned(),
            hint: refusal.hint().unwrap_or_default().to_owned(),
        });
    }
    Ok(found)
}

/// Only an endpoint carries a change to all cells, and the daemon has no password for one.
fn needs_endpoint((first, statements): (&TableKind, &str)) -> Obstacle {
    Obstacle {
        table: first.table.clone(),
        why: "the change must reach every cell, so it needs an endpoint".to_owned(),
        hint: format!("Run there, as the owner: {statements}"),
    }
}

async fn statements(client: &Client, tables: &[TableKind]) -> Result<String, Error> {
    // A user reads this SQL, and `escape_literal` would write a name with a backslash as ` E'…'`.
    let text = |name: &str| format!("'{}'", name.replace('\'', "''"));
    let call = |it: &TableKind| {
        let name = match it.by_schema {
            true => text(&escape_identifier(&it.table)),
            false => text(&it.table),
        };
        match (it.kind, it.by_schema) {
            (Kind::Sharded, false) => {
                let key = text(it.follows.as_ref().or(it.shard_key.as_ref()).map_or("", String::as_str));
                let function = if it.follows.is_some() {
                    "shard_child"
                } else {
                    "shard_table"
                };
                let rest = if it.per_cell { ", per_cell => true" } else { "" };
                format!("synapse.{function}({name}, {key}{rest})")
            }
            (Kind::Sharded, true) => format!("synapse.shard_schema({name})"),
            (Kind::Reference, _) => format!("synapse.reference_table({name})"),
            (Kind::Unsharded, false) => format!("synapse.unshard_table({name})"),
            (Kind::Unsharded, true) => format!("synapse.unshard_schema({name})"),
        }
    };
    let mut comments = String::new();
    for table in tables.iter().filter(|it| !it.keys_per_cell.is_empty()) {
        let row = client
            .query_one(PER_CELL, &[&table.table, &table.keys_per_cell])
            .await?;
        comments.push_str(row.try_get(0)?);
    }
    let calls = Vec::from_iter(tables.iter().map(call));
    Ok(format!("{comments}SELECT {};", calls.join(", ")))
}

async fn obstacles(client: &Client) -> Result<Vec<Obstacle>, Error> {
    let sql = "SELECT relation::text, hint, why, NULL FROM synapse.obstacles() \
        UNION ALL SELECT relation::text, hint, NULL, query FROM synapse.row_checks()";
    let mut found = Vec::new();
    for row in client.query(sql, &[]).await? {
        let why = match row.try_get::<_, Option<&str>>(3)? {
            None => row.try_get(2)?,
            Some(query) => match client.query_opt(query, &[]).await? {
                Some(mixed) => mixed.try_get(0)?,
                None => continue,
            },
        };
        let (table, hint) = (row.try_get(0)?, row.try_get(1)?);
        found.push(Obstacle { table, why, hint });
    }
    Ok(found)
}
