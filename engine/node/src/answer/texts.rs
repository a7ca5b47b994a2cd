//! Reads values of rows for a peer that lacks them.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::TryStreamExt;
use synapse_engine_apply::batch;
use synapse_engine_change::Value;
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::{Answer, StandingRows, TableShape};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_context::state::Join;
use synapse_engine_context::stream::{NodeKernel, lock};
use synapse_engine_context::tables::{TableCatalog, fitting};
use synapse_engine_identity::{ColumnId, KeyHash, RowId, VersionVector};
use synapse_engine_plan::{Removal, Row, Table, row_with_key};
use synapse_engine_statements::{
    Texts, Until, Whole, await_visible, displaced_texts, in_progress, row_texts, rows_texts, see_names,
};
use tokio::sync::mpsc;
use tokio_postgres::Client;

use super::another::{KeptKeys, is_in_doubt, taken_away};
use crate::daemon::Daemon;
use synapse_engine_context::captured;

/// How long to wait for capture. At the journal's limit capture is blocked, and may be waiting for the very peer that
/// asks.
const CAPTURE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node that takes back void commits waits for this one to catch up. It holds locks meanwhile.
const CATCH_UP_MS: u32 = 2_000;
/// Rows are held in memory until the journal has been searched for them. It is searched once for so many bytes.
const HELD_BYTES_MAX: usize = 16 << 20;
/// An answer with many rows is sent when they take so many bytes.
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// How many rows go into one answer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rows {
    One,
    Many,
}

/// Reads rows for a node that undoes void commits. A row that has changed its key since is reported as absent, because the row
/// that has the key now is another one: the asker would move its values with the key change, which does not carry them all.
pub(super) async fn standing(
    Daemon { shared, kept_keys, .. }: &Daemon,
    wanted: &StandingRows,
    in_answer: Rows,
    parts: &mpsc::Sender<Answer>,
) -> Result<(), Error> {
    let (shape, before) = (&wanted.table, shared.state());
    if !matches!(
        super::applied::applied(shared, &wanted.applied, CATCH_UP_MS).await,
        Answer::Applied { settled: true, .. }
    ) {
        return Err(Error::TryAgain("it has not caught up".to_owned()));
    }
    let directory = tables_with(shared, shape).await?;
    let (table, columns) = columns_of(&directory, shape)?;
    let (client, reader) = (
        sql::connect(shared, "values").await?,
        sql::connect(shared, "values").await?,
    );
    for session in [&client, &reader] {
        see_names(session, table, Until::Disconnect).await?;
    }
    let mut existing = rows_texts(&reader, table, &wanted.keys, &columns).await?;
    let (mut next, mut held, mut bytes) = (existing.try_next().await?, Vec::new(), 0);
    for (at, key) in wanted.keys.iter().enumerate() {
        let texts = next.take_if(|(of, _)| *of == at).map(|(_, texts)| texts);
        if texts.is_some() {
            next = existing.try_next().await?;
        }
        bytes += texts.iter().flatten().map(held_bytes).sum::<usize>();
        held.push((row_of(table, &with_key(table, key).row()), texts));
        if bytes > HELD_BYTES_MAX || at + 1 == wanted.keys.len() {
            let mut rows = std::mem::take(&mut held);
            let absent = Vec::from_iter(rows.iter().filter(|(_, it)| it.is_none()).map(|(row, _)| row.key));
            let mut displaced = displaced_texts(&client, table, &absent, &columns).await?;
            for (row, texts) in &mut rows {
                *texts = texts.take().or_else(|| displaced.remove(&row.key));
            }
            let rows = still_standing(shared, kept_keys, &client, rows, &wanted.applied).await?;
            send(rows, in_answer, parts).await?;
            bytes = 0;
        }
    }
    shared.require_standing(&before.voided).await
}

fn held_bytes(text: &Option<Vec<u8>>) -> usize {
    size_of_val(text) + text.as_ref().map_or(0, Vec::len)
}

fn row_of(table: &Table, key: &Row<'_>) -> RowId {
    row_with_key(table, |column| key[usize::from(column.0)])
}

/// The tables, which were read again unless one has this shape.
pub(super) async fn tables_with(shared: &Shared, shape: &TableShape) -> Result<Arc<TableCatalog>, Error> {
    let fits = |it: &TableCatalog| it.has(&shape.schema, &shape.table, &shape.columns) && columns_of(it, shape).is_ok();
    fitting(shared, fits).await
}

/// The local table of this shape, and its columns.
pub(super) fn columns_of<'d>(
    directory: &'d TableCatalog,
    shape: &TableShape,
) -> Result<(&'d Table, Vec<ColumnId>), Error> {
    let differs = || {
        Error::Refused(format!(
            "its table {}.{} differs; hint: synapsectl schema diff",
            shape.schema, shape.table
        ))
    };
    let table = directory.get(&shape.schema, &shape.table).ok_or_else(differs)?;
    let ids = |names: &[String]| names.iter().map(|name| table.column(name)).collect::<Option<Vec<_>>>();
    let columns = ids(&shape.columns).filter(|_| ids(&shape.key).as_ref() == Some(&table.key));
    Ok((table, columns.ok_or_else(differs)?))
}

pub(super) fn with_key(table: &Table, key: &[Vec<u8>]) -> Whole {
    let texts = key.iter().cloned().map(Some);
    Whole::of(table.columns.len(), table.key.iter().copied().zip(texts))
}

/// Waits until capture has read all that has committed. This also flushes: otherwise a crash could undo here what the peer
/// keeps.
pub(super) async fn all_captured(shared: &Shared, client: &Client) -> Result<Arc<Mutex<NodeKernel>>, Error> {
    let read = captured::read(shared, captured::flush(client).await?);
    tokio::time::timeout(CAPTURE_TIMEOUT, read)
        .await
        .map_err(|_| Error::TryAgain("its capture is behind".to_owned()))?
}

async fn still_standing(
    shared: &Shared,
    kept_keys: &KeptKeys,
    client: &Client,
    found: Vec<(RowId, Option<Texts>)>,
    position: &VersionVector,
) -> Result<Vec<Option<Texts>>, Error> {
    let kernel = all_captured(shared, client).await?;
    let seen = &lock(&kernel).seen_at(position);
    let rows = Vec::from_iter(found.iter().filter(|(_, texts)| texts.is_some()).map(|(row, _)| *row));
    let gone = kept_keys.moved(shared, &kernel, &rows, seen).await?;
    let mut standing = Vec::with_capacity(found.len());
    for (row, texts) in found {
        standing.push(texts.filter(|_| !gone.contains(&row) && !lock(&kernel).is_ahead_among_rivals(row, seen)));
        tokio::task::consume_budget().await;
    }
    Ok(standing)
}

async fn send(rows: Vec<Option<Texts>>, in_answer: Rows, parts: &mpsc::Sender<Answer>) -> Result<(), Error> {
    let (count, mut many, mut bytes) = (rows.len(), Vec::new(), 0);
    for (at, texts) in rows.into_iter().enumerate() {
        let answer = if in_answer == Rows::One {
            Answer::RowTexts(texts)
        } else {
            bytes += texts.iter().flatten().map(held_bytes).sum::<usize>();
            many.push(texts);
            if bytes < ANSWER_BYTES_MAX && at + 1 < count {
                continue;
            }
            bytes = 0;
            Answer::ManyRowTexts(std::mem::take(&mut many))
        };
        parts.send(answer).await.map_err(|_| Error::Stopping)?;
    }
    Ok(())
}

/// Reads `columns` of the row with this key. Returns `None` if there is no such row or table here. A column that does
/// not exist here yet has no value.
///
/// A row that is in the peer's registers is asked for with `known`: its key's hash, and what the peer has seen. If it
/// is not found, or another row has taken its place, its values are taken from the journal where possible.
pub(super) async fn row(
    shared: &Shared,
    table: (&str, &str),
    key: &[(String, Vec<u8>)],
    columns: &[String],
    known: Option<(KeyHash, VersionVector)>,
) -> Result<Option<Texts>, Error> {
    let is_starting = || shared.stream.kernel().is_none() && matches!(shared.state().join, Join::Joined { .. });
    let was_starting = is_starting();
    let texts = of_table(shared, table, key, columns, known).await?;
    // Links are up before tables and registers are read. The peer would take `None` for a delete, and drop the row.
    if texts.is_none() && (was_starting || is_starting()) {
        return Err(Error::TryAgain(
            "it is starting, and does not know its rows yet".to_owned(),
        ));
    }
    Ok(texts)
}

async fn of_table(
    shared: &Shared,
    (schema, name): (&str, &str),
    key: &[(String, Vec<u8>)],
    columns: &[String],
    known: Option<(KeyHash, VersionVector)>,
) -> Result<Option<Texts>, Error> {
    let has_all = |it: &TableCatalog| it.has(schema, name, key.iter().map(|(column, _)| column).chain(columns));
    // A node that starts reads its tables anyway.
    let directory = fitting(shared, |it| has_all(it) || shared.stream.kernel().is_none()).await?;
    let Some(table) = directory.get(schema, name) else {
        return Ok(None);
    };
    let mut row = vec![Value::Unchanged; table.columns.len()];
    for (column, text) in key {
        let Some(id) = table.column(column) else {
            return Ok(None);
        };
        row[usize::from(id.0)] = Value::Text(text);
    }
    let here = columns
        .iter()
        .map(|name| table.column(name).filter(|id| !table.at(*id).dropped));
    let here: Vec<Option<ColumnId>> = here.collect();
    let wanted: Vec<ColumnId> = here.iter().flatten().copied().collect();
    let texts = known_columns(shared, table, &row, &wanted, known).await?;
    Ok(texts.map(|texts| {
        let mut texts = texts.into_iter();
        here.iter().map(|id| id.and_then(|_| texts.next().flatten())).collect()
    }))
}

/// A displaced row counts: the asker may not have the write that has displaced it yet, and the row may return.
pub(super) async fn own_or_displaced(
    client: &Client,
    table: &Table,
    key: &Row<'_>,
    columns: &[ColumnId],
) -> Result<Option<Texts>, Error> {
    if let Some(texts) = row_texts(client, table, key, columns).await? {
        return Ok(Some(texts));
    }
    let displaced = displaced_texts(client, table, &[row_of(table, key).key], columns).await?;
    Ok(displaced.into_values().next())
}

/// The peer asks because of an update that capture has read here. Until that is visible, the key has no row or another one.
pub(super) async fn until_visible(shared: &Shared, client: &Client) -> Result<(), Error> {
    let now = in_progress(client).await?;
    let late = shared.stream.kernel().map(|kernel| lock(&kernel).late(&now));
    if await_visible(client, &late.unwrap_or_default()).await? {
        return Ok(());
    }
    shared.logs.note_blocked_applier();
    shared.stream.blocks_peer.store(true, Ordering::Relaxed);
    Err(Error::Refused("a committed transaction is not visible yet".to_owned()))
}

async fn known_columns(
    shared: &Shared,
    table: &Table,
    row: &Row<'_>,
    wanted: &[ColumnId],
    known: Option<(KeyHash, VersionVector)>,
) -> Result<Option<Texts>, Error> {
    let (before, client) = (shared.state(), sql::connect(shared, "values").await?);
    see_names(&client, table, Until::Disconnect).await?;
    until_visible(shared, &client).await?;
    let mut texts = own_or_displaced(&client, table, row, wanted).await?;
    // Flushes what was read. Otherwise a crash could undo it here, while a peer has it under another transaction's
    // stamp.
    let end = captured::flush(&client).await?;
    let read = tokio::time::timeout(CAPTURE_TIMEOUT, captured::read(shared, end)).await;
    let Some((key, seen)) = known else {
        return Ok(texts);
    };
    let row = RowId { table: table.id, key };
    if let Ok(kernel) = read
        && texts.is_some()
        && !taken_away(shared, &*kernel?, &[row], &seen, Removal::Any)
            .await?
            .is_empty()
    {
        texts = None;
    }
    // No value of a void commit may leave this node. Its undo may be waiting for the asker, so the answer cannot wait for that.
    let has_ended = shared.has_term_ended();
    if shared.is_in_doubt() && is_in_doubt(shared, row, wanted).await? {
        // The end of its term does not wait for the asker, and may show that the commit stands.
        let unknown = || Error::TryAgain("it does not know yet which of its commits stand".to_owned());
        return has_ended.then_some(None).ok_or_else(unknown);
    }
    if !shared.is_in_doubt() {
        shared.require_standing(&before.voided).await?;
    }
    match texts {
        Some(texts) => Ok(Some(texts)),
        None => {
            let written = batch::as_written(shared, row, wanted, &seen).await;
            written.map_err(|failure| Error::TryAgain(failure.to_string()))
        }
    }
}
