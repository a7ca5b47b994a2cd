//! Displaced rows, in `synapse.displaced`: rows that lost against rows that exclude them.

use std::collections::BTreeMap;
use std::sync::Arc;

use postgres_types::Type;
use serde_json::Value;
use synapse_engine_identity::{ColumnId, Hlc, KeyHash, Origin};
use synapse_engine_plan::Table;
use tokio_postgres::{Client, Row};

use crate::array::{TextArray, Typed, typed};
use crate::error::{Error, Result};
use crate::render::{DisplacedSql, displaced, put_displaced};
use crate::rows::cut;
use crate::texts::{Texts, read_texts};
use crate::transaction::Transaction;

/// A displaced row. It is in its table on no node, and is kept in `synapse.displaced`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Displaced {
    /// Which row of the table.
    pub row: KeyHash,
    /// The text of its key, in the order of `Table::key`.
    pub key: Texts,
    /// Its values by column, as the server prints them. `None` is NULL. A row that is read back has no values for
    /// columns that were added to the table later.
    pub image: Vec<(ColumnId, Option<Vec<u8>>)>,
    /// The origin of the row's latest known write.
    pub origin: Origin,
    /// The time of that write.
    pub hlc: Hlc,
    /// The text of the keys of its blockers, the latest first. They are for people, and are not read back.
    pub blockers: Vec<Texts>,
}

/// Which rows of a table are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Which<'a> {
    /// All displaced rows.
    All,
    /// Those of these rows that are displaced.
    Rows(&'a [KeyHash]),
}

/// A row with the name of its table, because table ids are valid in one process only.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NamedRow {
    /// Schema, unquoted.
    pub schema: String,
    /// Name, unquoted.
    pub table: String,
    /// Which row of the table.
    pub row: KeyHash,
}

/// All displaced rows, and all rows that block one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DisplacedState {
    /// Rows of `synapse.displaced`, in order.
    pub displaced: Vec<NamedRow>,
    /// Rows of `synapse.rivals`, in order: the displaced row, and its blocker.
    pub blockers: Vec<(NamedRow, KeyHash)>,
}

/// Reads the displaced rows of all tables, and the rows that block them.
///
/// # Errors
/// [`Error::Unreadable`], or what the server says.
pub async fn read_apart(client: &Client) -> Result<DisplacedState> {
    let doing = Error::doing("read which rows are displaced");
    let sql = "SELECT table_schema, table_name, row_id, NULL::bytea FROM synapse.displaced UNION ALL \
               SELECT table_schema, table_name, row_id, rival_id FROM synapse.rivals";
    let mut apart = DisplacedState::default();
    for row in client.query_typed(sql, &[]).await.map_err(doing)? {
        let named = NamedRow {
            schema: row.try_get(0).map_err(doing)?,
            table: row.try_get(1).map_err(doing)?,
            row: key_hash(row.try_get(2).map_err(doing)?)?,
        };
        match row.try_get::<_, Option<&[u8]>>(3).map_err(doing)? {
            None => apart.displaced.push(named),
            Some(blocker) => apart.blockers.push((named, key_hash(blocker)?)),
        }
    }
    apart.displaced.sort_unstable();
    apart.blockers.sort_unstable();
    Ok(apart)
}

impl Transaction<'_> {
    /// Reads displaced rows of a table in the order of their `row_id`, and locks them.
    ///
    /// # Errors
    /// [`Error::Unreadable`], or what the server says.
    pub async fn displaced(&mut self, table: &Table, which: Which<'_>) -> Result<Vec<Displaced>> {
        let client = self.enter().await?;
        let kept = read(&client, table, which, displaced(table, true), "read displaced rows").await?;
        self.leave();
        Ok(kept)
    }

    /// Writes displaced rows. A row that is there already is replaced, but keeps the time since when it is displaced.
    ///
    /// # Errors
    /// What the server says.
    ///
    /// # Panics
    /// When a key does not have as many values as the table's key.
    pub async fn put_displaced(&mut self, table: &Table, rows: &[Displaced]) -> Result<()> {
        let mut groups: Vec<(Vec<ColumnId>, Vec<&Displaced>)> = Vec::new();
        for row in rows {
            assert_eq!(row.key.len(), table.key.len(), "a displaced row has the whole key");
            let columns: Vec<ColumnId> = row.image.iter().map(|(id, _)| *id).collect();
            match groups.iter_mut().find(|(known, _)| *known == columns) {
                Some((_, group)) => group.push(row),
                None => groups.push((columns, vec![row])),
            }
        }
        let client = self.enter().await?;
        for (columns, group) in groups {
            let sql = put_displaced(table, &columns);
            for part in cut(group.iter().map(|row| image_bytes(row))) {
                put(&client, table, &sql, &group[part]).await?;
            }
        }
        self.leave();
        Ok(())
    }

    /// Deletes rows from `synapse.displaced`. Returns how many there were.
    ///
    /// # Errors
    /// What the server says.
    pub async fn remove_displaced(&mut self, table: &Table, rows: &[KeyHash]) -> Result<u64> {
        let sql = "DELETE FROM synapse.displaced WHERE table_schema = $1 AND table_name = $2 AND row_id = ANY ($3)";
        let rows = row_ids(rows);
        let parameters: [Typed<'_>; 3] = [
            (&table.schema, Type::TEXT),
            (&table.name, Type::TEXT),
            (&rows, Type::BYTEA_ARRAY),
        ];
        self.run("take rows out of the displaced ones", sql, &parameters).await
    }
}

/// Runs one statement. Its parameters are the table, the rows' ids, origins, times and blockers, then an array of texts
/// for each column of the key and of the image.
async fn put(client: &Arc<Client>, table: &Table, sql: &str, rows: &[&Displaced]) -> Result<()> {
    let ids: Vec<&[u8]> = rows.iter().map(|row| &row.row.0[..]).collect();
    let origins: Vec<String> = rows.iter().map(|row| row.origin.to_string()).collect();
    let times: Vec<String> = rows.iter().map(|row| row.hlc.to_string()).collect();
    let objects = |row: &&Displaced| Value::from_iter(row.blockers.iter().map(|key| object(table, key)));
    let blockers: Vec<String> = rows.iter().map(|row| objects(row).to_string()).collect();
    let keys = (0..table.key.len()).map(|at| TextArray(rows.iter().map(|row| row.key[at].as_deref()).collect()));
    let width = rows.first().map_or(0, |row| row.image.len());
    let image = (0..width).map(|at| TextArray(rows.iter().map(|row| row.image[at].1.as_deref()).collect()));
    let texts: Vec<TextArray<'_>> = keys.chain(image).collect();
    let mut parameters: Vec<Typed<'_>> = vec![
        (&table.schema, Type::TEXT),
        (&table.name, Type::TEXT),
        (&ids, Type::BYTEA_ARRAY),
        (&origins, Type::TEXT_ARRAY),
        (&times, Type::TEXT_ARRAY),
        (&blockers, Type::TEXT_ARRAY),
    ];
    parameters.extend(typed(&texts, Type::TEXT_ARRAY));
    let put = client.execute_typed(sql, &parameters).await;
    put.map(|_| ()).map_err(Error::doing("keep displaced rows"))
}

async fn read(
    client: &Client,
    table: &Table,
    which: Which<'_>,
    sql: DisplacedSql,
    action: &'static str,
) -> Result<Vec<Displaced>> {
    let DisplacedSql { read, columns } = sql;
    let (all, rows) = match which {
        Which::All => (true, Vec::new()),
        Which::Rows(rows) => (false, row_ids(rows)),
    };
    let parameters: [Typed<'_>; 4] = [
        (&table.schema, Type::TEXT),
        (&table.name, Type::TEXT),
        (&all, Type::BOOL),
        (&rows, Type::BYTEA_ARRAY),
    ];
    let answer = client.query_typed(&read, &parameters).await;
    let answer = answer.map_err(Error::doing(action))?;
    answer.iter().map(|row| kept(table, &columns, row)).collect()
}

/// Reads a row of the answer: id, origin, time, which columns the image has, then the key and the columns.
fn kept(table: &Table, columns: &[ColumnId], row: &Row) -> Result<Displaced> {
    let doing = Error::doing("read displaced rows");
    let there: Vec<bool> = row.try_get(3).map_err(doing)?;
    let mut key = read_texts(row, 4..4 + table.key.len() + columns.len()).map_err(doing)?;
    let values = columns.iter().copied().zip(key.split_off(table.key.len()));
    let image = values.zip(there).filter_map(|(value, there)| there.then_some(value));
    Ok(Displaced {
        row: key_hash(row.try_get(0).map_err(doing)?)?,
        origin: origin(row.try_get(1).map_err(doing)?)?,
        hlc: hlc(row.try_get(2).map_err(doing)?)?,
        blockers: Vec::new(),
        key,
        image: image.collect(),
    })
}

pub(crate) fn row_ids(rows: &[KeyHash]) -> Vec<&[u8]> {
    rows.iter().map(|row| &row.0[..]).collect()
}

fn image_bytes(row: &Displaced) -> usize {
    row.image
        .iter()
        .map(|(_, text)| text.as_ref().map_or(0, Vec::len) + 8)
        .sum()
}

/// The key hash in a `row_id`.
pub(crate) fn key_hash(row_id: &[u8]) -> Result<KeyHash> {
    let unreadable = || Error::Unreadable {
        why: format!("row_id has {} bytes, not 16", row_id.len()),
    };
    row_id.try_into().map(KeyHash).map_err(|_| unreadable())
}

pub(crate) fn origin(text: &str) -> Result<Origin> {
    text.parse().map_err(|error| Error::Unreadable {
        why: format!("{error}"),
    })
}

pub(crate) fn hlc(micros: i64) -> Result<Hlc> {
    let unreadable = |_| Error::Unreadable {
        why: format!("hlc is {micros}"),
    };
    u64::try_from(micros).map(Hlc).map_err(unreadable)
}

/// The texts of a key as a JSON array, without column names.
pub(crate) fn json(key: &Texts) -> String {
    Value::from_iter(key.iter().map(text)).to_string()
}

/// A key as a JSON object with column names, for people.
fn object(table: &Table, key: &Texts) -> Value {
    let names = table.key.iter().map(|id| table.at(*id).name.clone());
    names.zip(key.iter().map(text)).collect()
}

fn text(value: &Option<Vec<u8>>) -> Value {
    value.as_deref().map(String::from_utf8_lossy).into()
}

/// Reads `columns` of those of these rows that are displaced.
///
/// # Errors
/// What the server says.
pub async fn displaced_texts(
    client: &Client,
    table: &Table,
    rows: &[KeyHash],
    columns: &[ColumnId],
) -> Result<BTreeMap<KeyHash, Texts>> {
    let sql = displaced(table, false);
    let found = read(client, table, Which::Rows(rows), sql, "read displaced rows").await?;
    let texts = |Displaced { row, image, .. }: Displaced| {
        let value = |id: &ColumnId| image.iter().find(|(column, _)| column == id)?.1.clone();
        (row, columns.iter().map(value).collect())
    };
    Ok(found.into_iter().map(texts).collect())
}
