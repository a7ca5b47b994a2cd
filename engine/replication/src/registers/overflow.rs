//! The overflow: registers that do not fit in memory.

use std::collections::BTreeMap;

use synapse_engine_identity::{RowId, TableId};

use crate::register::Register;

/// Holds the registers that do not fit in memory. [`Overflow::get`] returns what was put last for a row. A row may stay
/// in the overflow after it has been taken back into memory. The calls are synchronous, so an implementation must
/// answer within a disk read.
pub trait Overflow {
    /// The last register put for `row`.
    fn get(&mut self, row: RowId) -> Option<Register>;
    /// Takes registers in.
    fn put(&mut self, registers: Vec<(RowId, Register)>);
    /// Every row of `table` that was ever put and may still matter.
    fn rows_of(&mut self, table: TableId) -> Vec<RowId>;
    /// Everything put so far is stable and may be forgotten.
    fn clear(&mut self);
}

/// An overflow that holds everything in memory: for tests, simulation and tools.
#[derive(Debug, Default)]
pub struct MemoryOverflow {
    rows: BTreeMap<RowId, Register>,
}

impl Overflow for MemoryOverflow {
    fn get(&mut self, row: RowId) -> Option<Register> {
        self.rows.get(&row).cloned()
    }

    fn put(&mut self, registers: Vec<(RowId, Register)>) {
        self.rows.extend(registers);
    }

    fn rows_of(&mut self, table: TableId) -> Vec<RowId> {
        self.rows.keys().copied().filter(|row| row.table == table).collect()
    }

    fn clear(&mut self) {
        self.rows.clear();
    }
}
