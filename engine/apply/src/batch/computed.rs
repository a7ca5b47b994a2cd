//! Values that are computed from several writes: sums of counters, and rows that a policy's function returns.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use synapse_engine_change::Value;
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{ColumnId, RowId, Stamp, TableId, TxnId};
use synapse_engine_plan::{Added, Exact, Past, Table, Text, Written, images};
use synapse_engine_replication::Policy;
use synapse_engine_statements::{Texts, Transaction};

use super::exact::ExactRound;
use super::failure::Failure;
use super::locked_rows::LockedRows;
use super::values::FromJournals;
use crate::applier::Applier;

/// Computed values, by row.
pub(super) type ComputedValues = HashMap<RowId, BTreeMap<ColumnId, Text>>;

/// Rows of one table, and their counters.
type Counted = (Arc<Table>, Vec<ColumnId>, Vec<RowId>);

/// The present counter values of locked rows.
type CounterValues = HashMap<RowId, HashMap<ColumnId, Text>>;

/// What transactions did to one row, as read from journals.
struct OfRow<'j> {
    journals: &'j FromJournals,
    row: RowId,
}

impl Past for OfRow<'_> {
    type Error = Failure;

    fn written(&self, txn: TxnId) -> Result<Written<'_>, Failure> {
        self.journals.written(txn, self.row)
    }

    fn stamp(&self, txn: TxnId) -> Option<Stamp> {
        self.journals.stamp(txn)
    }
}

impl Applier {
    /// Computes the values that the policies of these rows need.
    pub(super) async fn make<'a>(
        &self,
        transaction: &mut Transaction<'_>,
        round: &ExactRound<'_, 'a>,
        exacts: &[Exact<'a>],
        stood: &LockedRows,
    ) -> Result<ComputedValues, Failure> {
        let mut made = ComputedValues::new();
        let open: Vec<&Exact<'a>> = exacts.iter().filter(|exact| !exact.made.is_nothing()).collect();
        if open.is_empty() {
            return Ok(made);
        }
        let mut journals = FromJournals::new(&self.shared);
        for exact in &open {
            for txn in exact.made.needed(transaction.is_there(exact.row)) {
                journals.want(&self.shared, txn, exact.row).await?;
            }
        }
        let present = present_values(transaction, round, &open, stood).await?;
        for exact in open {
            let (journals, row) = (&journals, exact.row);
            let past = OfRow { journals, row };
            let mut values: BTreeMap<ColumnId, Text> = BTreeMap::new();
            for (members, columns) in &exact.made.folds {
                let Some(function) = self.function(row) else {
                    continue;
                };
                let (images, columns) = images(&past, &exact.table, members, columns)?;
                let texts = transaction.fold(&exact.table, &function, &images, &columns).await?;
                values.extend(columns.into_iter().zip(texts));
            }
            if let Some(counters) = &exact.made.counters {
                let stands = |column| present.get(&row)?.get(&column).cloned();
                counters.make(&past, &mut values, stands, |column| round.added(row, column))?;
            }
            made.insert(row, values);
        }
        Ok(made)
    }

    fn function(&self, row: RowId) -> Option<String> {
        let rules = lock(&self.kernel).registers_mut().rules(row);
        match &rules.policy {
            Policy::Custom { function, .. } => Some(function.clone()),
            Policy::Order { .. } | Policy::Error => None,
        }
    }
}

/// Gives the rows their computed values.
pub(super) fn give<'m>(exacts: &mut [Exact<'m>], made: &'m ComputedValues) {
    for exact in exacts {
        exact.made = synapse_engine_plan::ComputedValues::default();
        for (column, text) in made.get(&exact.row).into_iter().flatten() {
            let value = text.as_ref().map_or(Value::Null, |text| Value::Text(text));
            exact.give(*column, value);
        }
    }
}

/// Reads the counters of existing rows whose sums start with the present value.
async fn present_values<'a>(
    transaction: &mut Transaction<'_>,
    round: &ExactRound<'_, 'a>,
    exacts: &[&Exact<'a>],
    stood: &LockedRows,
) -> Result<CounterValues, Failure> {
    let mut tables: BTreeMap<TableId, Counted> = BTreeMap::new();
    let mut found = CounterValues::new();
    for exact in exacts {
        let counters = exact.made.counters.iter().flat_map(|counters| &counters.present);
        let counters: Vec<ColumnId> = counters.copied().collect();
        let displaced = counters
            .iter()
            .filter_map(|id| Some((*id, stood.displaced(exact.row, *id)?)));
        let displaced: HashMap<ColumnId, Text> = displaced.collect();
        if !displaced.is_empty() {
            found.insert(exact.row, displaced);
            continue;
        }
        if counters.is_empty() || !transaction.is_there(exact.row) {
            continue;
        }
        let new = || (Arc::clone(&exact.table), Vec::new(), Vec::new());
        let (_, columns, rows) = tables.entry(exact.table.id).or_insert_with(new);
        columns.extend(
            counters
                .into_iter()
                .filter(|id| !columns.contains(id))
                .collect::<Vec<_>>(),
        );
        rows.push(exact.row);
    }
    for (table, columns, rows) in tables.into_values() {
        let texts: HashMap<RowId, Texts> = transaction.present_values(round.batch, &table, &columns, &rows).await?;
        for (row, texts) in texts {
            found.insert(row, columns.iter().copied().zip(texts).collect());
        }
    }
    Ok(found)
}

impl<'a> ExactRound<'_, 'a> {
    /// What the batch adds to a counter of an existing row, beyond what its statements have written.
    fn added(&self, row: RowId, column: ColumnId) -> Vec<Added<'a>> {
        let dropped = self.dropped.contains(&row);
        let added = self.batch.added.get(&row).into_iter().flatten();
        let open = added.filter(|(id, added)| *id == column && (dropped || !added.planned));
        open.map(|(_, added)| *added).collect()
    }
}
