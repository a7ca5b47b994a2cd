//! Checks foreign keys that no server has checked: those of rows that a conflict merged or restored. For example, one
//! transaction gives a row a parent and deletes both, and another node's update brings the row back.

use std::sync::Arc;

use synapse_engine_identity::ColumnId;
use synapse_engine_plan::Batch;
use synapse_engine_statements::Transaction;

use super::failure::Failure;
use super::removed_references::RemovedReferences;
use crate::applier::Applier;

impl Applier {
    /// Reads what such rows refer to. They have been written already, and do not change: they are locked.
    pub(super) async fn read_missed<'a>(
        &self,
        transaction: &mut Transaction<'_>,
        batch: &Batch<'a>,
        gone: &mut RemovedReferences,
    ) -> Result<(), Failure> {
        let keys = Arc::clone(&gone.keys);
        if keys.is_empty() {
            return Ok(());
        }
        for (table, rows) in batch.by_table(self.came.iter().copied()) {
            for place in keys.of_rows_of(table) {
                let columns = keys.at(place).columns.iter().map(|pair| table.column(&pair.child));
                let Some(columns) = columns.collect::<Option<Vec<ColumnId>>>() else {
                    continue;
                };
                let found = transaction.present_values(batch, table, &columns, &rows).await?;
                let refers = found.into_values().filter(|texts| texts.iter().all(Option::is_some));
                gone.missed.entry(place).or_default().extend(refers);
            }
        }
        gone.missed.retain(|_, references| !references.is_empty());
        Ok(())
    }
}
