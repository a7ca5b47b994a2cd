//! Answers the planner's questions about tables.

use std::sync::{Arc, Mutex};

use synapse_engine_change::{Change, Relation, Transaction};
use synapse_engine_context::joining::CopiedTables;
use synapse_engine_context::policy_rows;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::tables::{TableCatalog, TableIds};
use synapse_engine_identity::{Origin, TxnId, VersionVector};
use synapse_engine_plan::{DroppedTable, Mapping, PolicySet, Table, Tables};

use super::Drops;

/// What is known about tables now.
pub(crate) struct Known {
    directory: Arc<TableCatalog>,
    copied: Option<Arc<CopiedTables>>,
    numbers: Arc<Mutex<TableIds>>,
    drops: Arc<Drops>,
}

impl Known {
    pub(crate) fn now(shared: &Shared, drops: &Arc<Drops>) -> Known {
        Known {
            directory: shared.applier_directory(),
            copied: shared.joining.copied(),
            numbers: Arc::clone(&shared.numbers),
            drops: Arc::clone(drops),
        }
    }
}

impl Tables for Known {
    fn find(&self, relation: &Relation) -> Option<Arc<Table>> {
        self.directory.find(relation)
    }

    fn gone(&self, relation: &Relation, column: Option<&str>, origin: Origin, txn: &Transaction) -> DroppedTable {
        // A joining node reads rows that are older than its schema. The copy has what became of them.
        if self
            .copied
            .as_ref()
            .is_some_and(|copied| copied.contain(TxnId { origin, lsn: txn.lsn }))
            && (column.is_some() || Fitting(&self.directory).find(relation).is_none())
        {
            return DroppedTable::Yes;
        }
        let made_anew = self.directory.made_anew(&relation.schema, &relation.name);
        self.drops.gone(relation, column, (origin, txn), made_anew)
    }

    fn renamed(&self, relation: &Relation, (old, new): (&str, &str), origin: Origin, txn: &Transaction) -> bool {
        self.drops.names(relation, old, (origin, txn)).contains(&new)
    }

    fn policy(&self, change: &Change<'_>) -> Option<PolicySet> {
        policy_rows::of_change(change, &self.numbers)
    }

    fn copied(&self, table: &Table) -> Option<&VersionVector> {
        self.copied.as_ref()?.get(&table.schema, &table.name)
    }
}

/// Finds no table for changes that were made while it had another key.
pub(crate) struct Fitting<'d>(pub(crate) &'d TableCatalog);

impl Tables for Fitting<'_> {
    fn find(&self, relation: &Relation) -> Option<Arc<Table>> {
        let table = self.0.find(relation);
        table.filter(|table| Mapping::of_applied(relation, table).is_ok())
    }
}
