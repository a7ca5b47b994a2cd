//! Values that are not in a batch: read back from journals.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_change::{Block, Change, Tuple, Value};
use synapse_engine_context::damage;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::stream::{NodeKernel, lock};
use synapse_engine_context::tables::TableCatalog;
use synapse_engine_identity::{ColumnId, Origin, RowId, Stamp, TxnId, VersionVector};
use synapse_engine_plan::{Batch, MissingValues, Row, Values, Written, places_of};
use synapse_engine_statements::{Texts, Whole};
use synapse_wal_types::Lsn;

use super::failure::Failure;
use crate::feed::Next;

/// Capture closes its block as soon as nothing more is waiting; at the journal's limit it closes none.
const JOURNAL_TIMEOUT: Duration = Duration::from_secs(5);

/// A peer that has a copy of a damaged block gives it at once.
const MEND_TIMEOUT: Duration = Duration::from_secs(1);

/// What transactions did, as read from journals; and values that were found elsewhere.
#[derive(Debug)]
pub(super) struct FromJournals {
    directory: Arc<TableCatalog>,
    /// The blocks that hold a transaction, each with the transaction's place there.
    pieces: HashMap<TxnId, Vec<(Arc<Block>, usize)>>,
    /// The rows that each transaction wrote, sorted; each with the piece and the number of the change in it.
    places: HashMap<TxnId, Vec<(RowId, usize, usize)>>,
    wanted: Vec<(TxnId, RowId)>,
    asked: HashMap<RowId, Whole>,
}

impl FromJournals {
    pub(super) fn new(shared: &Shared) -> Self {
        FromJournals {
            directory: shared.applier_directory(),
            pieces: HashMap::new(),
            places: HashMap::new(),
            wanted: Vec::new(),
            asked: HashMap::new(),
        }
    }

    /// Reads what `txn` did, to look at `row`.
    pub(super) async fn want(&mut self, shared: &Shared, txn: TxnId, row: RowId) -> Result<(), Failure> {
        self.wanted.push((txn, row));
        self.read(shared, txn).await
    }

    /// Reads what `txn` did.
    pub(super) async fn read(&mut self, shared: &Shared, txn: TxnId) -> Result<(), Failure> {
        if self.pieces.contains_key(&txn) {
            return Ok(());
        }
        journalled(shared, txn).await?;
        let mut pieces = Vec::new();
        for block in blocks(shared, txn.origin, txn.lsn, txn.lsn).await? {
            let places = (0..block.transactions.len()).filter(|at| block.transactions[*at].lsn == txn.lsn);
            let places: Vec<usize> = places.collect();
            pieces.extend(places.into_iter().map(|at| (Arc::clone(&block), at)));
        }
        // Index the rows: thousands of them may be looked up in a transaction that wrote millions.
        let mut all = Vec::new();
        for (piece, (block, at)) in pieces.iter().enumerate() {
            let places = places_of(&crate::applier::Fitting(&self.directory), block, *at)?.into_iter();
            all.extend(places.map(|(row, change)| (row, piece, change)));
        }
        all.sort_unstable();
        self.places.insert(txn, all);
        self.pieces.insert(txn, pieces);
        Ok(())
    }

    /// What a transaction that was read did to a row.
    pub(super) fn written(&self, txn: TxnId, row: RowId) -> Result<Written<'_>, Failure> {
        let mut written = Written::default();
        let (pieces, places) = (self.pieces(txn), self.places.get(&txn).map_or(&[][..], Vec::as_slice));
        let first = places.partition_point(|place| place.0 < row);
        for (_, piece, change) in places[first..].iter().take_while(|place| place.0 == row) {
            let change = pieces[*piece].0.changes.get(*change);
            written.take_change(&*self.directory, change, row)?;
        }
        Ok(written)
    }

    /// The stamp of a transaction that was read.
    pub(super) fn stamp(&self, txn: TxnId) -> Option<Stamp> {
        let (block, at) = self.pieces.get(&txn)?.first()?;
        Some(block.stamp(*at))
    }

    /// The blocks that hold a transaction that was read.
    pub(super) fn pieces(&self, txn: TxnId) -> &[(Arc<Block>, usize)] {
        self.pieces.get(&txn).map_or(&[], Vec::as_slice)
    }

    /// The tables by which rows are read.
    pub(super) fn tables(&self) -> &TableCatalog {
        &self.directory
    }

    pub(super) fn values(&self) -> Result<Values<'_>, Failure> {
        let mut authors = HashMap::new();
        for (txn, row) in &self.wanted {
            let known = self.written(*txn, *row)?.values;
            if let Some(values) = known.or_else(|| self.asked.get(row).map(Whole::row)) {
                authors.insert((*txn, *row), values);
            }
        }
        let filled = self.asked.iter().map(|(row, values)| (*row, values.row()));
        Ok(Values {
            authors,
            filled: filled.collect(),
        })
    }

    /// Whether a journal said what `txn` wrote to `row`.
    pub(super) fn has(&self, txn: TxnId, row: RowId) -> Result<bool, Failure> {
        Ok(self.written(txn, row)?.values.is_some())
    }

    /// Takes values of `columns` that were found elsewhere.
    pub(super) fn fill(&mut self, row: RowId, width: usize, columns: &[ColumnId], texts: Texts) {
        let values = Whole::of(width, columns.iter().copied().zip(texts));
        self.asked.insert(row, values);
    }

    /// The rows alone, where each has one author.
    pub(super) fn rows(&self) -> Result<HashMap<RowId, Row<'_>>, Failure> {
        let mut rows = HashMap::new();
        for (txn, row) in &self.wanted {
            if let Some(values) = self.written(*txn, *row)?.values {
                rows.insert(*row, values);
            }
        }
        Ok(rows)
    }
}

/// Columns of a row that does not exist here, with the values that the winning transactions wrote. This is for a peer
/// whose journal has forgotten them. `None` when one of the values is not known, or when a column is a counter: no
/// single write has a counter's value. A write that the peer has not `seen` may be of a later row under the same key.
pub fn as_written<'a>(
    shared: &'a Shared,
    row: RowId,
    columns: &'a [ColumnId],
    seen: &'a VersionVector,
) -> BoxFuture<'a, Result<Option<Texts>, Failure>> {
    Box::pin(async move {
        let Some(kernel) = shared.stream.kernel() else {
            return Ok(None);
        };
        let (winners, rules) = {
            let mut kernel = lock(&kernel);
            let registers = kernel.registers_mut();
            // If the row cannot return, the node that deleted it had seen these writes, and that delete is on its
            // way.
            if !registers.may_return(row) {
                return Ok(None);
            }
            (registers.winners(row), registers.rules(row))
        };
        let mut journals = FromJournals::new(shared);
        let mut texts = Texts::new();
        for column in columns {
            let winner = winners.iter().find(|(_, carried)| carried.contains(*column));
            let Some((txn, _)) = winner.filter(|(txn, _)| seen.covers(*txn) && !rules.counters.contains(*column))
            else {
                return Ok(None);
            };
            journals.want(shared, *txn, row).await?;
            texts.push(match journals.written(*txn, row)?.value(usize::from(column.0)) {
                Some(Value::Text(text) | Value::Binary(text)) => Some(text.to_vec()),
                Some(Value::Null) => None,
                Some(Value::Unchanged) | None => return Ok(None),
            });
        }
        Ok(Some(texts))
    })
}

/// Reads missing values from the journals of the transactions that wrote them.
pub(super) async fn fetch(shared: &Shared, missing: &[MissingValues]) -> Result<FromJournals, Failure> {
    let mut found = FromJournals::new(shared);
    for row in missing {
        for (txn, _) in &row.authors {
            found.want(shared, *txn, row.row).await?;
        }
    }
    Ok(found)
}

/// Waits until a local transaction is in the journal: the registers know it a moment before its block is closed.
pub(super) async fn journalled(shared: &Shared, txn: TxnId) -> Result<(), Failure> {
    let log = shared.logs.journal.log(txn.origin).map_err(Error::from)?;
    let mut grown = shared.logs.growth.of(txn.origin);
    while log.end() < txn.lsn && txn.origin == shared.me {
        if tokio::time::timeout(JOURNAL_TIMEOUT, grown.changed()).await.is_err() {
            shared.logs.note_blocked_applier();
            return Err(Failure::GaveWay);
        }
    }
    Ok(())
}

/// The blocks of an origin that hold the transactions `first..=last`. A damaged block is waited for only a moment,
/// because rows may be locked meanwhile. If it does not come, the batch fails and is tried again.
pub(super) async fn blocks(shared: &Shared, origin: Origin, first: Lsn, last: Lsn) -> Result<Vec<Arc<Block>>, Failure> {
    let log = shared.logs.journal.log(origin).map_err(Error::from)?;
    let mut reader = log.read_after(Lsn(first.0.saturating_sub(1))).map_err(Error::from)?;
    let mut found = Vec::new();
    let waited = || Failure::Unanswered(format!("the journal of {origin} is damaged"));
    while let Some(block) = tokio::time::timeout(MEND_TIMEOUT, damage::next_block(shared, &mut reader))
        .await
        .map_err(|_| waited())??
    {
        if block.header().first > last {
            break;
        }
        found.push(Arc::new(shared.decode(&block)?));
    }
    Ok(found)
}

/// Reads the rows that survive a TRUNCATE of the batch from the journals of their last writers.
pub(super) async fn survivors(
    shared: &Shared,
    kernel: &Mutex<NodeKernel>,
    batch: &Batch<'_>,
) -> Result<Option<FromJournals>, Failure> {
    let survivors = batch.truncated().flat_map(|table| &table.survivors).copied();
    // Collected first: a closure that borrows cannot move between threads while something is awaited.
    let outside: Vec<RowId> = survivors.filter(|row| !batch.rows.contains_key(row)).collect();
    if outside.is_empty() {
        return Ok(None);
    }
    let mut found = FromJournals::new(shared);
    for row in outside {
        let known = lock(kernel).registers_mut().known(row);
        for txn in known {
            found.want(shared, txn, row).await?;
            if found.has(txn, row)? {
                break;
            }
        }
    }
    Ok(Some(found))
}

/// A transaction's changes for an operator to read, as JSON.
pub(crate) fn as_json(next: &Next) -> String {
    let changes = next.block.changes_of(next.at).map(|change| {
        let relation = change.relation();
        let row = |tuple: Tuple<'_>| {
            let columns = relation.columns.iter().zip(tuple.iter()).map(|(c, v)| (c.name.clone(), json(v)));
            serde_json::Value::Object(columns.collect())
        };
        let (op, old, new) = match change {
            Change::Insert { new, .. } => ("insert", None, Some(row(new))),
            Change::Update { old, new, .. } => ("update", old.map(|old| row(old.tuple())), Some(row(new))),
            Change::Delete { old, .. } => ("delete", Some(row(old.tuple())), None),
            Change::Truncate { .. } => ("truncate", None, None),
        };
        serde_json::json!({ "table": format!("{}.{}", relation.schema, relation.name), "op": op, "old": old, "new": new })
    });
    // The size of a block bounds a transaction's changes. Of a large transaction only the first part is kept.
    serde_json::Value::Array(changes.collect()).to_string()
}

/// A value as JSON: text as text. A value that the stream did not carry is marked as unchanged.
pub(super) fn json(value: Value<'_>) -> serde_json::Value {
    match value {
        Value::Null => serde_json::Value::Null,
        Value::Unchanged => serde_json::json!({ "unchanged": true }),
        Value::Text(bytes) => serde_json::Value::String(String::from_utf8_lossy(bytes).into_owned()),
        Value::Binary(bytes) => serde_json::json!({ "binary_bytes": bytes.len() }),
    }
}
