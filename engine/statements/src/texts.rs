//! Reads values of rows by their keys as text, for rows that have to be written whole. Also writes values unchanged, so
//! that the stream has them.

use std::error::Error as StdError;
use std::ops::Range;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use postgres_protocol::escape::escape_identifier;
use postgres_types::{FromSql, Type};
use synapse_engine_change::Value;
use synapse_engine_identity::ColumnId;
use synapse_engine_plan::{Row, Table};
use tokio_postgres::Client;

use crate::array::{Text, TextArray, typed};
use crate::error::{Error, Result};
use crate::name::{cast_type, commas, compared_type, relation};
use crate::render::{self, Op};
use crate::rows::place;
use crate::shape::Shape;

/// A row's values in the columns asked for. `None` is NULL.
pub type Texts = Vec<Option<Vec<u8>>>;

/// Text in the session's client encoding, whatever that is.
struct Raw(Vec<u8>);

impl<'a> FromSql<'a> for Raw {
    fn from_sql(_: &Type, raw: &'a [u8]) -> std::result::Result<Self, Box<dyn StdError + Sync + Send>> {
        Ok(Raw(raw.to_vec()))
    }

    fn accepts(ty: &Type) -> bool {
        *ty == Type::TEXT
    }
}

/// The texts in these columns of an answer's row.
pub(crate) fn read_texts(
    row: &tokio_postgres::Row,
    columns: Range<usize>,
) -> std::result::Result<Texts, tokio_postgres::Error> {
    let text = |at| Ok(row.try_get::<_, Option<Raw>>(at)?.map(|raw| raw.0));
    columns.map(text).collect()
}

/// Copies the values that a row has in `columns`. One that it does not carry becomes NULL.
#[must_use]
pub fn texts_of(row: &Row<'_>, columns: &[ColumnId]) -> Texts {
    let text = |id: &ColumnId| match row[usize::from(id.0)] {
        Value::Text(text) | Value::Binary(text) => Some(text.to_vec()),
        Value::Null | Value::Unchanged => None,
    };
    columns.iter().map(text).collect()
}

/// Reads `columns` of the row whose key is in `key`. Returns `None` if there is no such row.
///
/// # Errors
/// [`Error::NoKeyIndex`], or what the server says.
pub async fn row_texts(client: &Client, table: &Table, key: &Row<'_>, columns: &[ColumnId]) -> Result<Option<Texts>> {
    let wanted = columns
        .iter()
        .map(|c| format!("t.{}::text", escape_identifier(&table.at(*c).name)));
    let (wanted, name) = (commas(wanted), relation(table));
    let sql = format!(
        "SELECT {wanted} FROM ONLY {name} AS t WHERE {}",
        by_key(client, table).await?
    );
    let values = key_texts(table, key);
    let doing = Error::doing("read a row's values");
    let rows = client.query_typed(&sql, &typed(&values, Type::TEXT)).await;
    let rows = rows.map_err(doing)?;
    let Some(row) = rows.first() else { return Ok(None) };
    read_texts(row, 0..columns.len()).map(Some).map_err(doing)
}

/// Reads `columns` of the rows that have these keys, in that order. Each comes with the index of its key. The session answers
/// nothing else until the stream has ended.
///
/// # Errors
/// [`Error::NoKeyIndex`], or what the server says.
pub async fn rows_texts(
    client: &Client,
    table: &Table,
    keys: &[Vec<Vec<u8>>],
    columns: &[ColumnId],
) -> Result<BoxStream<'static, Result<(usize, Texts)>>> {
    let (shape, count, width) = (Shape::read(client, table).await?, keys.len(), columns.len());
    let sql = render::statement(Op::Read, table, &[&table.key, columns].concat(), &shape) + " ORDER BY u.ord";
    let array = |at| TextArray(keys.iter().map(|key| key.get(at).map(Vec::as_slice)).collect());
    let arrays = (0..table.key.len()).map(|at| (array(at), Type::TEXT_ARRAY));
    let doing = Error::doing("read the values of rows");
    let rows = client.query_typed_raw(&sql, Vec::from_iter(arrays)).await;
    let read = move |row: tokio_postgres::Row| Ok((place(row.try_get(0)?, count), read_texts(&row, 1..1 + width)?));
    let rows = rows.map_err(doing)?;
    Ok(rows.map(move |row| row.and_then(read).map_err(doing)).boxed())
}

/// Writes `columns` of the row whose key is in `key` unchanged, if the row exists. The server does not log an
/// out-of-line value that an UPDATE leaves alone, or sets by `c = c`. It logs one that is computed anew, so the
/// statement does that.
///
/// # Errors
/// [`Error::NoKeyIndex`], or what the server says.
///
/// Returns whether the row exists.
pub async fn send_again(client: &Client, table: &Table, key: &Row<'_>, columns: &[ColumnId]) -> Result<bool> {
    let anew = columns.iter().map(|column| {
        let column = table.at(*column);
        let (name, cast) = (escape_identifier(&column.name), cast_type(&column.type_sql));
        format!("{name} = (t.{name}::text || '')::{cast}")
    });
    let anew: Vec<String> = anew.collect();
    let sql = format!(
        "UPDATE ONLY {} AS t SET {} WHERE {} RETURNING true",
        relation(table),
        anew.join(", "),
        by_key(client, table).await?
    );
    let values = key_texts(table, key);
    let sent = client.query_typed(&sql, &typed(&values, Type::TEXT)).await;
    sent.map(|rows| !rows.is_empty())
        .map_err(Error::doing("send a row's values again"))
}

/// The condition on the row `t`, with a parameter for each part of the key.
async fn by_key(client: &Client, table: &Table) -> Result<String> {
    let shape = Shape::read(client, table).await?;
    let conditions = table.key.iter().enumerate().map(|(at, id)| {
        let (column, collation) = (table.at(*id), shape.collations[at].as_ref());
        let collate = collation.map_or_else(String::new, |name| format!(" COLLATE {name}"));
        let (name, operator, cast) = (
            escape_identifier(&column.name),
            &shape.operators[at],
            compared_type(column),
        );
        format!("t.{name}{collate} {operator} ${}::text::{cast}", at + 1)
    });
    let conditions: Vec<String> = conditions.collect();
    Ok(conditions.join(" AND "))
}

fn key_texts<'a>(table: &Table, key: &Row<'a>) -> Vec<Text<'a>> {
    // If the key has other columns now than when `key` was made, it matches no row.
    let text = |id: &ColumnId| match key.get(usize::from(id.0)) {
        Some(Value::Text(text)) => Text(Some(text)),
        Some(Value::Null | Value::Unchanged | Value::Binary(_)) | None => Text(None),
    };
    table.key.iter().map(text).collect()
}
