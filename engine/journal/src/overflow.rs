//! Registers that do not fit in memory: an [`Overflow`] of sorted files.

mod bloom;
mod merge;
mod run;
mod scan;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use synapse_engine_identity::{RowId, TableId};
use synapse_engine_replication::{MemoryOverflow, Overflow, Register};

use crate::disk::entries;
use crate::error::{Error, Result};
use merge::Merge;
use run::Run;
use scan::Scan;
use writer::RunWriter;

/// With more runs than this, a merge begins.
const RUNS_MAX: usize = 8;
/// Merges are paced to finish before there are more runs than this.
const RUNS_HARD_MAX: usize = 2 * RUNS_MAX;
/// A merge includes a run if it is at most this many times as large as all younger ones together.
const TIER: u64 = 2;

/// Numbers files across the whole process, because one overflow may still be in use when the next is opened.
static NEXT_RUN: AtomicU64 = AtomicU64::new(0);

/// Registers on disk, in runs sorted by row; a younger run shadows the older ones.
///
/// In memory it keeps about 1.8 bytes for each row it holds: ten bits of a filter, and a 64th of an index entry. A
/// [`get`](Overflow::get) reads one block of 64 rows from each run whose filter matches the row, which is nearly always
/// at most one run. Nothing is ever fsynced, because registers are rebuilt from the journals at every start.
///
/// From when the disk is full, registers stay in memory. The user must ask [`DiskOverflow::check`], and stop then.
///
/// # Panics
/// When the disk fails, or returns other bytes than were written. A silently lost register would let nodes
/// diverge, and the next start rebuilds all of them.
#[derive(Debug)]
pub struct DiskOverflow {
    dir: PathBuf,
    /// Oldest first.
    runs: Vec<Arc<Run>>,
    merge: Option<Merge>,
    block: Vec<u8>,
    /// What was put since the disk became full. It shadows all runs.
    unwritten: Option<MemoryOverflow>,
}

impl DiskOverflow {
    /// An empty overflow in `dir`. The directory is created if it does not exist, and emptied if it does.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn open(dir: &Path) -> Result<Self> {
        std::fs::create_dir_all(dir).map_err(Error::io("create", dir))?;
        for path in entries(dir)? {
            if path.extension().is_some_and(|extension| extension == run::EXTENSION) {
                std::fs::remove_file(&path).map_err(Error::io("remove", &path))?;
            }
        }
        Ok(DiskOverflow {
            dir: dir.to_owned(),
            runs: Vec::new(),
            merge: None,
            block: Vec::new(),
            unwritten: None,
        })
    }

    /// Whether all registers that were put are on the disk.
    ///
    /// # Errors
    /// One that [`Error::is_disk_full`]. No register is lost, but the memory that they take has no bound any more.
    pub fn check(&self) -> Result<()> {
        if self.unwritten.is_some() {
            return Err(Error::io("write registers to", &self.dir)(
                std::io::ErrorKind::StorageFull.into(),
            ));
        }
        Ok(())
    }

    /// Size of all runs on disk, in bytes. A merge in progress takes up to as much again.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.bytes).sum()
    }

    /// Memory taken by filters and indexes, in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.runs.iter().map(|run| run.memory_bytes()).sum()
    }

    /// The number of runs that a look-up may have to search.
    #[must_use]
    pub fn runs(&self) -> usize {
        self.runs.len()
    }

    fn writer(&self, rows: usize) -> Result<RunWriter> {
        let number = NEXT_RUN.fetch_add(1, Ordering::Relaxed);
        RunWriter::create(self.dir.join(format!("{number:016x}.{}", run::EXTENSION)), rows)
    }

    fn find(&mut self, row: RowId) -> Result<Option<Register>> {
        for run in self.runs.iter().rev() {
            if let Some(record) = run.get(row, &mut self.block)? {
                return Ok(Some(run.decode(record)?));
            }
        }
        Ok(None)
    }

    fn write(&mut self, registers: &mut [(RowId, Register)]) -> Result<()> {
        if registers.is_empty() {
            return Ok(());
        }
        // The sort is stable: of two registers of one row the later one counts.
        registers.sort_by_key(|(row, _)| *row);
        let mut writer = self.writer(registers.len())?;
        let mut record = Vec::new();
        for (at, (row, register)) in registers.iter().enumerate() {
            if registers.get(at + 1).is_some_and(|(next, _)| next == row) {
                continue;
            }
            record.clear();
            register.encode(&mut record);
            writer.push(*row, &record)?;
        }
        self.runs.push(Arc::new(writer.finish()?));
        self.tidy()
    }

    /// Keeps the number of runs bounded. Each put does an equal share of the merge, so that none takes much longer.
    fn tidy(&mut self) -> Result<()> {
        if self.merge.is_none() && self.runs.len() > RUNS_MAX {
            let from = self.merged_from();
            let rows = self.runs[from..].iter().map(|run| run.rows).sum();
            self.merge = Some(Merge::new(from, &self.runs[from..], self.writer(rows)?)?);
        }
        let Some(mut merge) = self.merge.take() else {
            return Ok(());
        };
        let puts_left = RUNS_HARD_MAX.saturating_sub(self.runs.len()) + 1;
        if merge.advance(merge.left().div_ceil(puts_left))? {
            let range = merge.range();
            let merged = merge.finish()?;
            self.runs.splice(range, [Arc::new(merged)]);
        } else {
            self.merge = Some(merge);
        }
        Ok(())
    }

    /// The oldest run to merge. The younger runs together are not much smaller than it, so that each row is written a
    /// logarithmic number of times.
    fn merged_from(&self) -> usize {
        let mut from = self.runs.len() - 2;
        let mut younger: u64 = self.runs[from..].iter().map(|run| run.bytes).sum();
        while from > 0 && self.runs[from - 1].bytes <= younger.saturating_mul(TIER) {
            from -= 1;
            younger += self.runs[from].bytes;
        }
        from
    }

    fn list(&mut self, table: TableId) -> Result<Vec<RowId>> {
        let mut rows = self.unwritten.as_mut().map_or_else(Vec::new, |it| it.rows_of(table));
        for run in &self.runs {
            let mut scan = Scan::of_table(Arc::clone(run), table)?;
            while let Some(row) = scan.row().filter(|row| row.table == table) {
                rows.push(row);
                scan.advance()?;
            }
        }
        rows.sort_unstable();
        rows.dedup();
        Ok(rows)
    }
}

impl Overflow for DiskOverflow {
    fn get(&mut self, row: RowId) -> Option<Register> {
        let unwritten = self.unwritten.as_mut().and_then(|unwritten| unwritten.get(row));
        unwritten.or_else(|| self.find(row).unwrap_or_else(|error| lost(&error)))
    }

    fn put(&mut self, mut registers: Vec<(RowId, Register)>) {
        if self.unwritten.is_none() {
            match self.write(&mut registers) {
                Err(error) if error.is_disk_full() => {}
                written => return written.unwrap_or_else(|error| lost(&error)),
            }
        }
        self.unwritten.get_or_insert_default().put(registers);
    }

    fn rows_of(&mut self, table: TableId) -> Vec<RowId> {
        self.list(table).unwrap_or_else(|error| lost(&error))
    }

    fn clear(&mut self) {
        (self.merge, self.unwritten) = (None, None);
        self.runs.clear();
    }
}

/// The [`Overflow`] trait cannot report lost registers, and the node cannot go on without them.
fn lost<T>(error: &Error) -> T {
    panic!("the registers on disk cannot be read; a restart rebuilds them from the journals: {error}")
}

#[cfg(test)]
mod tests;
