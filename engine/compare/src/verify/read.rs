//! Reads rows of this node's server for a comparison.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, pin_mut};
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::{Answer, Digest, RowKey, RowValues, TablePart};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_context::tables::{TableCatalog, fitting};
use synapse_engine_statements::{Until, see_names};
use tokio::sync::mpsc;
use tokio_postgres::types::ToSql;
use tokio_postgres::{CancelToken, Row};

use super::statement;

/// The number of rows in one part of an answer.
const PART_ROWS: usize = 1_000;
/// A value with more bytes of JSON than this is replaced by its length and digest. It is shown so anyway.
const JSON_MAX: usize = 8 << 10;
/// So many digits of a digest tell the values of a few nodes apart.
const DIGITS_SHOWN: usize = 8;

/// The tables, which were read again unless one has this part.
pub(crate) async fn tables_with(shared: &Shared, part: &TablePart) -> Result<Arc<TableCatalog>, Error> {
    fitting(shared, |it| it.has(&part.schema, &part.table, &part.columns)).await
}

/// Cancels a session's statement when it is dropped, as when the asker goes away before the end.
struct Running(Option<(CancelToken, sql::Tls)>);

impl Drop for Running {
    fn drop(&mut self) {
        if let Some((cancel, tls)) = self.0.take() {
            tokio::spawn(async move { cancel.cancel_query(tls).await });
        }
    }
}

/// Reads one digest for each bucket that is not empty.
pub fn digests<'a>(
    shared: &'a Shared,
    part: &'a TablePart,
    buckets: u32,
    parts: &'a mpsc::Sender<Answer>,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        check_buckets(buckets)?;
        let sql = statement::digests(part, buckets);
        let read = |row: &Row| {
            let (bucket, count): (i64, i64) = (row.try_get(0)?, row.try_get(1)?);
            let bucket = u32::try_from(bucket).map_err(|_| unexpected("a bucket"))?;
            Ok((
                bucket,
                Digest {
                    rows: positive(count)?,
                    high: half(row.try_get(2)?)?,
                    low: half(row.try_get(3)?)?,
                },
            ))
        };
        give(shared, part, &sql, &[], parts, read, Answer::Digests).await
    })
}

/// Reads the keys of the `wanted` buckets, each with the digest of its row.
pub fn keys<'a>(
    shared: &'a Shared,
    part: &'a TablePart,
    buckets: u32,
    wanted: &'a [u32],
    parts: &'a mpsc::Sender<Answer>,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        check_buckets(buckets)?;
        let wanted: Vec<i64> = wanted.iter().map(|bucket| i64::from(*bucket)).collect();
        let (sql, read) = (statement::keys(part, buckets), |row: &Row| key_and_digest(row, part));
        give(shared, part, &sql, &[&wanted], parts, read, Answer::Rows).await
    })
}

/// Reads the digests of the rows with these keys.
pub fn rows<'a>(
    shared: &'a Shared,
    part: &'a TablePart,
    keys: &'a [RowKey],
    parts: &'a mpsc::Sender<Answer>,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let sql = statement::rows(part, &tables_with(shared, part).await?.catalog);
        let columns = by_column(part, keys)?;
        let read = |row: &Row| key_and_digest(row, part);
        give(shared, part, &sql, &parameters(&columns), parts, read, Answer::Rows).await
    })
}

/// Reads the values of the rows with these keys.
pub fn values<'a>(
    shared: &'a Shared,
    part: &'a TablePart,
    keys: &'a [RowKey],
    parts: &'a mpsc::Sender<Answer>,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let sql = statement::values(part, &tables_with(shared, part).await?.catalog);
        let columns = by_column(part, keys)?;
        let read = |row: &Row| row_values(row, key_width(part));
        give(shared, part, &sql, &parameters(&columns), parts, read, Answer::Values).await
    })
}

/// Runs a query about `table` in a session of its own. Sends its rows in parts, no faster than the receiver takes them.
pub(crate) async fn give<T>(
    shared: &Shared,
    table: &TablePart,
    query: &str,
    parameters: &[&(dyn ToSql + Sync)],
    parts: &mpsc::Sender<Answer>,
    read: impl Fn(&Row) -> Result<T, Error>,
    answer: impl Fn(Vec<T>) -> Answer,
) -> Result<(), Error> {
    let client = sql::connect(shared, "verify").await?;
    // Row security is off because a policy that hides rows from this session would also hide differences.
    client
        .batch_execute("SET row_security = off; SET default_transaction_read_only = on")
        .await?;
    if let Some(table) = tables_with(shared, table).await?.get(&table.schema, &table.table) {
        see_names(&client, table, Until::Disconnect).await?;
    }
    let tls = sql::Server::of(&shared.config.postgres.dsn)?.tls;
    let mut running = Running(Some((client.cancel_token(), tls)));
    let rows = client.query_raw(query, parameters.iter().copied()).await?;
    pin_mut!(rows);
    let mut part = Vec::new();
    while let Some(row) = rows.next().await {
        part.push(read(&row?)?);
        if part.len() >= PART_ROWS && parts.send(answer(std::mem::take(&mut part))).await.is_err() {
            return Err(Error::Refused("the asker no longer waits for the answer".to_owned()));
        }
    }
    if !part.is_empty() {
        // An error means that the receiver is gone. The answer is complete anyway.
        let _ = parts.send(answer(part)).await;
    }
    // The statement is finished, so nothing is cancelled.
    running.0 = None;
    Ok(())
}

/// A row of [`statement::values`].
pub(crate) fn row_values(row: &Row, width: usize) -> Result<RowValues, Error> {
    let columns: Vec<String> = row.try_get(width + 1)?;
    let digests: Vec<String> = row.try_get(width + 2)?;
    let columns = columns.into_iter().zip(&digests);
    Ok(RowValues {
        key: key(row, width)?,
        key_json: row.try_get(width)?,
        columns: columns.map(|(json, digest)| shortened(json, digest)).collect(),
        digests,
    })
}

/// A row of [`statement::rows`].
pub(crate) fn key_and_digest(row: &Row, part: &TablePart) -> Result<(RowKey, Digest), Error> {
    let width = key_width(part);
    let digest = Digest::of_row(row.try_get(width)?).ok_or_else(|| unexpected("a digest"))?;
    let rows = positive(row.try_get(width + 1)?)?;
    Ok((key(row, width)?, Digest { rows, ..digest }))
}

pub(crate) fn key_width(part: &TablePart) -> usize {
    part.key.len().max(1)
}

/// The key of a row, from its first columns.
pub fn key(row: &Row, width: usize) -> Result<RowKey, Error> {
    Ok((0..width).map(|at| row.try_get(at)).collect::<Result<_, _>>()?)
}

/// Turns keys into one list of texts for each key column.
pub(crate) fn by_column<'a>(part: &TablePart, keys: &'a [RowKey]) -> Result<Vec<Vec<&'a str>>, Error> {
    let width = key_width(part);
    let mut columns = vec![Vec::with_capacity(keys.len()); width];
    for key in keys {
        if key.len() != width {
            return Err(Error::Refused(format!(
                "a key of {} parts for a table whose key has {width}",
                key.len()
            )));
        }
        for (column, text) in columns.iter_mut().zip(key) {
            column.push(text.as_str());
        }
    }
    Ok(columns)
}

/// The key columns as parameters of a statement.
pub fn parameters<'a>(columns: &'a [Vec<&'a str>]) -> Vec<&'a (dyn ToSql + Sync)> {
    columns.iter().map(|column| column as &(dyn ToSql + Sync)).collect()
}

fn shortened(json: String, digest: &str) -> String {
    if json.len() <= JSON_MAX {
        return json;
    }
    summary(&json, digest)
}

/// What stands for a long value, as JSON. Nodes that have the same value show the same digest.
pub(super) fn summary(json: &str, digest: &str) -> String {
    let digest = digest.get(..DIGITS_SHOWN).unwrap_or(digest);
    serde_json::Value::from(format!("({} bytes, digest {digest})", json.len())).to_string()
}

/// Whether this is the [`summary`] of a value with this digest.
pub(crate) fn is_summary(json: &str, digest: &str) -> bool {
    let digest = digest.get(..DIGITS_SHOWN).unwrap_or(digest);
    json.ends_with(&format!(" bytes, digest {digest})\""))
}

/// Parses the server's sum of signed 64-bit halves and reduces it modulo 2^64.
fn half(text: &str) -> Result<u64, Error> {
    let sum: i128 = text.parse().map_err(|_| unexpected("a sum"))?;
    let low = sum.rem_euclid(1 << 64);
    u64::try_from(low).map_err(|_| unexpected("a sum"))
}

fn positive(count: i64) -> Result<u64, Error> {
    u64::try_from(count).map_err(|_| unexpected("a count"))
}

fn unexpected(what: &str) -> Error {
    Error::Refused(format!("the server's answer is not {what}"))
}

fn check_buckets(buckets: u32) -> Result<(), Error> {
    if buckets.is_power_of_two() {
        return Ok(());
    }
    Err(Error::Refused(format!("{buckets} buckets: expected a power of two")))
}

#[cfg(test)]
mod tests;
