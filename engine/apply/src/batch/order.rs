//! The order in which rows are locked.

use std::sync::Arc;

use synapse_engine_context::tables::TableCatalog;
use synapse_engine_identity::{RowId, TableId};
use synapse_engine_plan::Tables;

use crate::feed::Next;

/// Tables in the order in which the transactions first wrote to them. Applications lock rows as they write them. An
/// applier that locks in another order can run into a deadlock with an application, and has to start again.
pub(super) struct Order(Vec<TableId>);

impl Order {
    pub(super) fn of(txns: &[Next], directory: &TableCatalog) -> Self {
        let (mut relations, mut tables) = (Vec::new(), Vec::new());
        for change in txns.iter().flat_map(|next| next.block.changes_of(next.at)) {
            let relation = Arc::as_ptr(change.relation());
            if relations.contains(&relation) {
                continue;
            }
            relations.push(relation);
            let table = directory.find(change.relation()).map(|table| table.id);
            tables.extend(table.filter(|id| !tables.contains(id)));
        }
        Order(tables)
    }

    /// Sorts rows by table. Rows of one table keep their order.
    pub(super) fn sort(&self, rows: &mut [RowId]) {
        rows.sort_by_key(|row| {
            self.0
                .iter()
                .position(|table| *table == row.table)
                .unwrap_or(usize::MAX)
        });
    }
}
