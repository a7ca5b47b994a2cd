//! Displaced rows and the rows that block them, as this node's database records them at the start.

use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::stream::NodeKernel;
use synapse_engine_identity::{KeyHash, RowId};
use synapse_engine_replication::DisplacementChange;
use synapse_engine_statements::{DisplacedState, NamedRow};

/// Tells the kernel what the database records.
pub fn learn(shared: &Shared, kernel: &mut NodeKernel, apart: &DisplacedState) {
    let mut numbers = shared.numbers.lock().expect(UNPOISONED);
    let mut row = |named: &NamedRow, key: KeyHash| RowId {
        table: numbers.columns(&named.schema, &named.table, &[]).0,
        key,
    };
    for named in &apart.displaced {
        let row = row(named, named.row);
        kernel.contention(&DisplacementChange::Displaced { row, is: true });
    }
    for (named, blocker) in &apart.blockers {
        let (row, blocker) = (row(named, named.row), row(named, *blocker));
        kernel.contention(&DisplacementChange::Blocker { row, blocker, is: true });
    }
}
