//! Computes values from several writes: sums of counters, and rows that a function combines.

use std::collections::BTreeMap;

use synapse_engine_change::Value;
use synapse_engine_identity::{ColumnId, RowId, Stamp, TxnId};
use synapse_engine_plan::{ComputedValues, Error, Image, Past, Table, Text, Written, images};

use super::job::{Job, text};
use crate::catalog::datum;
use crate::mutation;
use crate::policies::greatest;
use crate::postgres::{Datum, Row};
use crate::world::World;

/// Looks up what transactions did to one row, in a node's journals.
struct OfRow<'w> {
    world: &'w World,
    node: usize,
    row: RowId,
}

impl Past for OfRow<'_> {
    type Error = Error;

    fn written(&self, txn: TxnId) -> Result<Written<'_>, Error> {
        Ok(self.world.written(self.node, txn, self.row))
    }

    fn stamp(&self, txn: TxnId) -> Option<Stamp> {
        let block = self.world.nodes[self.node].disk.block(txn)?;
        (!mutation::adds_what_was_seen()).then(|| block.stamp(0))
    }
}

impl World {
    pub(super) fn make(
        &self,
        node: usize,
        job: &Job,
        (row, table): (RowId, &Table),
        made: &ComputedValues,
    ) -> Result<BTreeMap<ColumnId, Text>, Error> {
        let past = OfRow { world: self, node, row };
        let mut values = BTreeMap::new();
        for (members, columns) in &made.folds {
            let (images, columns) = images(&past, table, members, columns)?;
            values.extend(columns.iter().copied().zip(folded(&images, &columns)));
        }
        if let Some(counters) = &made.counters {
            let stands = |column: ColumnId| Some(text(job.present.get(&row)?[usize::from(column.0)]));
            counters.make(&past, &mut values, stands, |column| job.added(row, column))?;
        }
        Ok(values)
    }

    /// The row as the last of its known writes found it, if that is logged.
    pub(super) fn found(&mut self, node: usize, row: RowId) -> Option<Row> {
        let known = self.daemon(node)?.kernel.registers_mut().known(row);
        let found = known.into_iter().find_map(|txn| self.written(node, txn, row).found)?;
        Some(found.into_iter().map(|value| datum(value).flatten()).collect())
    }

    /// What a transaction wrote to a row.
    pub(super) fn written(&self, node: usize, txn: TxnId, row: RowId) -> Written<'_> {
        let mut written = Written::default();
        let n = &self.nodes[node];
        n.process
            .lacks_own
            .update(|lacks| lacks || txn.origin == n.origin && n.disk.end(n.origin) < txn.lsn);
        if let Some(block) = n.disk.block(txn) {
            let taken = written.take(self.catalog(node), block, 0, row);
            taken.expect("all nodes have the same tables");
        }
        written
    }
}

/// The result of the policies' function for these rows: the greatest value of each column.
fn folded(images: &[Image], columns: &[ColumnId]) -> Vec<Text> {
    let of = |image: &Image| -> Row {
        let value = |column: &ColumnId| -> Datum {
            let (_, text) = image.values.iter().find(|(id, _)| id == column)?;
            datum(Value::Text(text.as_ref()?)).flatten()
        };
        columns.iter().map(value).collect()
    };
    let greatest = images.iter().map(of).reduce(|a, b| greatest(&a, &b));
    greatest.into_iter().flatten().map(text).collect()
}
