//! Logs the rows over which a TRUNCATE is in conflict: as they are under its lock, before they are deleted.

use std::sync::Arc;

use synapse_engine_change::{Change, Old, Tuple};
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{RowId, TxnId};
use synapse_engine_plan::{Batch, Mapping, Row, Tables, row_id, rows_of};
use synapse_engine_statements::Transaction;

use super::failure::Failure;
use super::log::Log;
use super::values::FromJournals;
use crate::applier::Applier;

impl Applier {
    /// Logs the conflicts of a batch's TRUNCATEs, as far as the rate allows. Call this before the batch's steps.
    pub(super) async fn log_truncated(
        &self,
        transaction: &mut Transaction<'_>,
        batch: &Batch<'_>,
        log: &mut Log,
    ) -> Result<(), Failure> {
        let rows = log.chosen_of(&met(batch));
        if rows.is_empty() {
            return Ok(());
        }
        let mut journals = FromJournals::new(&self.shared);
        let mut writers = Vec::new();
        for row in rows.into_iter().filter(|row| !batch.rows.contains_key(row)) {
            let known = lock(&self.kernel).registers_mut().known(row);
            for txn in known {
                journals.want(&self.shared, txn, row).await?;
                if journals.key(txn, row)?.is_some() {
                    writers.push((txn, row));
                    break;
                }
            }
        }
        let directory = self.shared.applier_directory();
        let mut known = Batch::default();
        for (txn, row) in writers {
            if let (Some(key), Some(table)) = (journals.key(txn, row)?, directory.by_id(row.table)) {
                known.rows.insert(row, (Arc::clone(table), key));
            }
        }
        let here = met(batch);
        let of_batch = here.iter().filter_map(|row| Some((*row, batch.rows.get(row)?.clone())));
        known.rows.extend(of_batch);
        let mut rows: Vec<RowId> = known.rows.keys().copied().collect();
        rows.sort_unstable();
        log.write(transaction, &self.applying, &known, &rows).await?;
        log.keep_as_logged(&rows);
        Ok(())
    }
}

/// The rows over which the batch's TRUNCATEs are in conflict, in order.
fn met(batch: &Batch<'_>) -> Vec<RowId> {
    let mut rows: Vec<RowId> = batch.truncated().flat_map(|table| &table.met).copied().collect();
    rows.sort_unstable();
    rows.dedup();
    rows
}

impl FromJournals {
    /// The key of a row, as it is in a transaction that was read.
    fn key(&self, txn: TxnId, row: RowId) -> Result<Option<Row<'_>>, Failure> {
        for (block, at) in self.pieces(txn) {
            for change in block.changes_of(*at) {
                let Some(table) = self.tables().find(change.relation()).filter(|t| t.id == row.table) else {
                    continue;
                };
                let mapping = Mapping::of_applied(change.relation(), &table)?;
                if !rows_of(&mapping, &change).contains(&Some(row)) {
                    continue;
                }
                let of_row = |tuple: &Tuple<'_>| row_id(&mapping, *tuple) == row;
                if let Some(tuple) = tuples(&change).into_iter().flatten().find(of_row) {
                    return Ok(Some(mapping.key_row(tuple)));
                }
            }
        }
        Ok(None)
    }
}

/// The tuples of a change: the old one, and the new one.
fn tuples<'a>(change: &Change<'a>) -> [Option<Tuple<'a>>; 2] {
    match *change {
        Change::Insert { new, .. } => [None, Some(new)],
        Change::Update { old, new, .. } => [old.map(Old::tuple), Some(new)],
        Change::Delete { old, .. } => [Some(old.tuple()), None],
        Change::Truncate { .. } => [None, None],
    }
}
