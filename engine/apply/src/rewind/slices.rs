//! Sorts the changes that an undo needs by their rows, so that the undo of a large commit fits into memory slice by slice.

use std::collections::{BTreeSet, HashSet};
use std::sync::{Arc, Mutex};

use synapse_engine_change::{ChangeSet, FlatChange};
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::stream::{NodeKernel, lock};
use synapse_engine_identity::{Stamp, TableId};
use synapse_engine_journal::Spool;
use synapse_engine_plan::undo::{Slice, Undo};

use super::tail::{Mappings, Survey};
use crate::batch::Failure;
use crate::feed::Next;

/// A slice gets this part of `memory-limit`. The registers and the statements need room beside it.
const MEMORY_SHARE: u64 = 8;
/// With more slices than this, several share a file, and each reads all of it.
const FILES_MAX: u32 = 64;
/// A file is written in chunks of this size.
const CHUNK_BYTES: usize = 64 << 10;
/// No transaction has this id, so capture has no spool of that name.
const SPOOL_XID: u32 = 1;

/// The changes behind the end of a term, as far as they concern tables of void commits.
pub(super) struct Slices<'a> {
    shared: &'a Shared,
    /// A multiple of the number of files, so that a slice is in one of them.
    count: u32,
    files: Vec<File>,
    /// Each transaction, and whether it is void. In a file, a change has its index here in place of an xid.
    transactions: Vec<(Stamp, bool)>,
    void_tables: BTreeSet<TableId>,
    mappings: Mappings,
    /// Changes that stand, and came after a void commit. They may rest on its rows.
    pub(super) later: usize,
}

/// The only file of a small undo stays in memory, so that needs no room on the disk.
#[derive(Default)]
struct File {
    spool: Option<Spool>,
    rest: ChangeSet,
}

impl<'a> Slices<'a> {
    pub(super) fn new(shared: &'a Shared, survey: &Survey) -> Self {
        let needed = survey.bytes / (shared.config.replication.memory_limit.0 / MEMORY_SHARE) + 1;
        let needed = u32::try_from(needed).expect("a journal has fewer bytes");
        let files = needed.min(FILES_MAX);
        Slices {
            shared,
            count: needed.next_multiple_of(files),
            files: Vec::from_iter((0..files).map(|_| File::default())),
            transactions: Vec::new(),
            void_tables: BTreeSet::new(),
            mappings: Mappings::new(shared),
            later: 0,
        }
    }

    pub(super) const fn count(&self) -> u32 {
        self.count
    }

    /// Takes the next transaction of the tail, or a part of one.
    pub(super) fn push(&mut self, next: &Next, is_void: bool) -> Result<(), Error> {
        if !is_void && !self.void_tables.is_empty() {
            self.later += next.changes();
        }
        let (source, stamp) = (&next.block.changes, next.stamp());
        let files = u32::try_from(self.files.len()).expect("they are few");
        for at in next.block.transactions[next.at].changes.clone() {
            let (change, wanted) = (source.get(at), |table| is_void || self.void_tables.contains(&table));
            let Some(mapping) = self.mappings.of(&change, wanted)? else {
                continue;
            };
            if self.transactions.last().is_none_or(|(last, _)| last.txn != stamp.txn) {
                self.transactions.push((stamp.clone(), is_void));
            }
            let tag = u32::try_from(self.transactions.len() - 1).expect("they fit into memory");
            let rows = Slice::of(mapping, &change, files).map(|slice| Some(slice?.index));
            let is_for_all = self.void_tables.insert(mapping.table().id) || rows == [None, None];
            for (index, file) in (0..).zip(&mut self.files) {
                if is_for_all || rows.contains(&Some(index)) {
                    file.rest.copy(source, at, tag)?;
                }
                if files > 1 && file.rest.bytes() >= CHUNK_BYTES {
                    file.spill(self.shared, index)?;
                }
            }
        }
        Ok(())
    }

    /// Works out the undo of one slice.
    pub(super) async fn undo(&mut self, index: u32, kernel: &Mutex<NodeKernel>) -> Result<Undo, Failure> {
        let (count, none) = (self.count, HashSet::new());
        let (file, mut undo) = (
            &self.files[index as usize % self.files.len()],
            Undo::new(Slice { index, count }),
        );
        let mut take = |changes: &ChangeSet| {
            for (change, FlatChange { xid: tag, .. }) in changes.iter(0..changes.len()).zip(changes.parts().1) {
                let (stamp, is_void) = &self.transactions[*tag as usize];
                let mapping = self.mappings.of(&change, |_| true)?;
                let mapping = mapping.expect("its table was found when it was pushed");
                if *is_void {
                    undo.void(mapping, &change, (stamp.txn, stamp.hlc));
                } else {
                    let rules = Arc::clone(lock(kernel).policies().at(mapping.table().id, stamp.epoch));
                    undo.standing(mapping, &change, &rules)?;
                }
            }
            Ok::<_, Failure>(())
        };
        if let Some(spool) = &file.spool {
            for chunk in spool.replay(&none) {
                take(&chunk.map_err(Error::from)?)?;
                tokio::task::yield_now().await;
            }
        }
        take(&file.rest)?;
        Ok(undo)
    }
}

impl File {
    fn spill(&mut self, shared: &Shared, index: u32) -> Result<(), Error> {
        let spool = match &mut self.spool {
            Some(spool) => spool,
            none @ None => none.insert(shared.logs.journal.spool(SPOOL_XID, index)?),
        };
        Ok(spool.append(std::mem::take(&mut self.rest))?)
    }
}
