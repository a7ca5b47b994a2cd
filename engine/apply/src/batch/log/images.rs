//! The images for the log: rows in conflict, as the incoming writes left them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use synapse_engine_change::{Change, Value};
use synapse_engine_identity::{RowId, WriteOp};
use synapse_engine_plan::{Batch, Conflict, Mapping, Row, Table, writes_of};
use synapse_engine_replication::{Kind, Rules};
use synapse_engine_statements::IMAGE_BYTES_MAX;
use synapse_wal_types::Lsn;

use crate::feed::Next;

/// The kinds of conflict that a delete or a TRUNCATE can be in.
const MET_BY_DELETES: [Kind; 2] = [Kind::DeleteOriginDiffers, Kind::DeleteMissing];

/// The rows as the incoming transactions left them, as JSON, by the index of the conflict; nothing for a delete. They
/// are read from the transactions: several of them may have written a row, and the batch knows only the final result.
pub(super) fn images(batch: &Batch<'_>, txns: &[Next], conflicts: &[Conflict]) -> HashMap<usize, String> {
    let mut open: HashMap<(Lsn, RowId), Vec<usize>> = HashMap::new();
    let mut tables: HashMap<(&str, &str), &Arc<Table>> = HashMap::new();
    // In reverse order: conflicts are taken from the end of the list, so the last one is taken last.
    for (at, conflict) in conflicts.iter().enumerate().rev() {
        open.entry((conflict.txn.lsn, conflict.row)).or_default().push(at);
        if let Some((table, _)) = batch.rows.get(&conflict.row) {
            tables.insert((&table.schema, &table.name), table);
        }
    }
    let wanted: HashSet<Lsn> = conflicts.iter().map(|conflict| conflict.txn.lsn).collect();
    let mut images = HashMap::new();
    for next in txns {
        let lsn = next.stamp().txn.lsn;
        if !wanted.contains(&lsn) {
            continue;
        }
        for change in next.block.changes_of(next.at) {
            let relation = change.relation();
            if let Change::Truncate { .. } = change {
                // A TRUNCATE leaves no image. Writes that follow it in the transaction may.
                for (_, places) in open.iter_mut().filter(|((of, _), _)| *of == lsn) {
                    places.pop_if(|at| MET_BY_DELETES.contains(&conflicts[*at].kind));
                }
                continue;
            }
            let Some(table) = tables.get(&(relation.schema.as_str(), relation.name.as_str())) else {
                continue;
            };
            let Ok(mapping) = Mapping::of_applied(relation, table) else {
                continue;
            };
            for write in writes_of(&mapping, &change, &Rules::default()).into_iter().flatten() {
                let Some(places) = open.get_mut(&(lsn, write.row)) else {
                    continue;
                };
                let met = |at: &mut usize| Kind::of(&write.op, conflicts[*at].met.row_state) == conflicts[*at].kind;
                let Some(at) = places.pop_if(met) else { continue };
                if let Some(image) = image(&mapping, &change, &write.op) {
                    images.insert(at, image);
                }
            }
        }
    }
    images
}

fn image(mapping: &Mapping, change: &Change<'_>, op: &WriteOp) -> Option<String> {
    let row = match (op, change) {
        (WriteOp::Delete, _) | (_, Change::Delete { .. } | Change::Truncate { .. }) => return None,
        (WriteOp::Insert { .. } | WriteOp::Update { .. }, Change::Insert { new, .. } | Change::Update { new, .. }) => {
            mapping.row(*new)
        }
    };
    Some(json(mapping.table(), &row).to_string())
}

/// The values that the row carries, by column.
pub(super) fn json(table: &Table, row: &Row<'_>) -> serde_json::Value {
    let bytes: usize = row.iter().map(|value| value.flat().1.len()).sum();
    if bytes > IMAGE_BYTES_MAX {
        return format!("left out: {bytes} bytes").into();
    }
    let carried = table
        .columns
        .iter()
        .zip(row)
        .filter(|(_, value)| **value != Value::Unchanged);
    carried
        .map(|(column, value)| (column.name.clone(), crate::batch::values::json(*value)))
        .collect()
}
