//! Finds the orphans that an undo leaves. A later write may refer to a void row, or may have deleted what a row that comes back
//! refers to. They are reported and not mended: a restored void row would exist twice if its transaction was repeated.

use std::collections::BTreeMap;

use synapse_engine_change::Value;
use synapse_engine_identity::{ColumnId, RowId};
use synapse_engine_plan::undo::{Commit, Touched};
use synapse_engine_statements::{Orphaned, Reference, Transaction};

use crate::batch::Failure;
use crate::orphans::{Keys, stamp_json};

/// The values that may refer to nothing after the undo, by the place of their foreign key. Each has the commit that wrote
/// its row.
pub(super) struct Suspects<'k> {
    keys: &'k Keys,
    values: BTreeMap<usize, BTreeMap<Reference, Commit>>,
}

impl<'k> Suspects<'k> {
    pub(super) fn new(keys: &'k Keys) -> Self {
        Suspects {
            keys,
            values: BTreeMap::new(),
        }
    }

    /// Reads by what others may refer to these rows. Call this before they are taken back.
    pub(super) async fn referred_to(
        &mut self,
        transaction: &mut Transaction<'_>,
        touched: &Touched,
    ) -> Result<(), Failure> {
        let keys = self.keys;
        for &place in keys.referring_to(&touched.table) {
            let names = keys.at(place).columns.iter().map(|pair| pair.parent.as_str());
            self.read(transaction, touched, place, names).await?;
        }
        Ok(())
    }

    /// Reads what these rows refer to. Call this after they were taken back.
    pub(super) async fn referring(
        &mut self,
        transaction: &mut Transaction<'_>,
        touched: &Touched,
    ) -> Result<(), Failure> {
        let keys = self.keys;
        for place in keys.of_rows_of(&touched.table) {
            let names = keys.at(place).columns.iter().map(|pair| pair.child.as_str());
            self.read(transaction, touched, place, names).await?;
        }
        Ok(())
    }

    async fn read(
        &mut self,
        transaction: &mut Transaction<'_>,
        touched: &Touched,
        place: usize,
        names: impl Iterator<Item = &str>,
    ) -> Result<(), Failure> {
        let columns: Option<Vec<ColumnId>> = names.map(|name| touched.table.column(name)).collect();
        let Some(columns) = columns else { return Ok(()) };
        let mut found: Vec<(Reference, Commit)> = Vec::new();
        if touched.table.has_key() {
            let rows: Vec<RowId> = touched.rows.keys().copied().collect();
            let keys = touched.delete(touched.rows.iter().map(|(id, (key, _))| (*id, key)));
            let present = transaction
                .present_values(&keys, &touched.table, &columns, &rows)
                .await?;
            found.extend(present.into_iter().map(|(row, texts)| (texts, touched.by[&row])));
        }
        for (row, by) in touched.keyless.values().map(|(row, _, by)| (row.row(), *by)) {
            let text = |id: &ColumnId| match row[usize::from(id.0)] {
                Value::Text(text) => Some(text.to_vec()),
                Value::Null | Value::Unchanged | Value::Binary(_) => None,
            };
            found.push((columns.iter().map(text).collect(), by));
        }
        let whole = found.into_iter().filter(|(texts, _)| texts.iter().all(Option::is_some));
        self.values.entry(place).or_default().extend(whole);
        Ok(())
    }

    /// Notes those that are orphans now in `synapse.orphans`.
    pub(super) async fn note(self, transaction: &mut Transaction<'_>) -> Result<(), Failure> {
        for (place, values) in self.values {
            let (key, all) = (self.keys.at(place), Vec::from_iter(values.keys().cloned()));
            let mut orphans: BTreeMap<Commit, Vec<Reference>> = BTreeMap::new();
            for Orphaned { reference, .. } in transaction.orphaned(key, &all).await? {
                orphans.entry(values[&reference]).or_default().push(reference);
            }
            for ((txn, hlc), references) in orphans {
                let mut gone_by = stamp_json(txn, hlc);
                gone_by["void"] = true.into();
                transaction.keep(key, &[], &references, &gone_by.to_string()).await?;
            }
        }
        Ok(())
    }
}
