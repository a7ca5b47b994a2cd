//! Tables whose sequences may have to be checked. Capture notes them immediately and at almost no cost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};

use synapse_engine_context::shared::UNPOISONED;
use synapse_wal_pgoutput::{Change, Relation, Step};
use synapse_wal_types::Xid;
use tokio::sync::Notify;

/// Tables into which applications or peers inserted rows, or that were truncated with RESTART IDENTITY.
#[derive(Debug, Default)]
pub struct NumberedTables {
    tables: Mutex<Tables>,
    /// The table that was noted last, if it was not taken since. Consecutive rows often belong to the same table.
    last: AtomicU32,
    more: Notify,
}

#[derive(Debug, Default)]
struct Tables {
    /// Tables from committed transactions.
    committed: BTreeSet<u32>,
    /// Tables from each transaction that the server streams before it commits.
    streamed: BTreeMap<Xid, BTreeSet<u32>>,
}

impl NumberedTables {
    /// Notes the tables of a step of the stream. This never waits.
    pub(crate) fn hear(&self, step: &Step<'_>) {
        match step {
            Step::Change(change) => numbered(change, |table| self.note(table)),
            Step::ChunkChange { xid, change, .. } => numbered(change, |table| {
                let mut tables = self.tables.lock().expect(UNPOISONED);
                tables.streamed.entry(*xid).or_default().insert(table);
            }),
            Step::Commit(committed) if committed.streamed => {
                let mut tables = self.tables.lock().expect(UNPOISONED);
                let streamed = tables.streamed.remove(&committed.xid);
                tables.committed.extend(streamed.into_iter().flatten());
                self.more.notify_one();
            }
            Step::StreamAbort { xid, subxid, .. } if xid == subxid => {
                self.tables.lock().expect(UNPOISONED).streamed.remove(xid);
            }
            Step::Noted
            | Step::Message(_)
            | Step::ChunkStart { .. }
            | Step::ChunkStop { .. }
            | Step::StreamAbort { .. }
            | Step::Begin(_)
            | Step::Commit(_) => {}
        }
    }

    fn note(&self, table: u32) {
        if self.last.swap(table, Ordering::AcqRel) != table {
            self.tables.lock().expect(UNPOISONED).committed.insert(table);
            self.more.notify_one();
        }
    }

    /// Takes up to `count` of the noted tables.
    pub fn take(&self, count: usize) -> BTreeSet<u32> {
        self.last.store(0, Ordering::Release);
        let mut tables = self.tables.lock().expect(UNPOISONED);
        let taken: BTreeSet<u32> = tables.committed.iter().copied().take(count).collect();
        tables.committed.retain(|table| !taken.contains(table));
        taken
    }

    /// Returns when a table is noted.
    pub async fn more(&self) {
        self.more.notified().await;
    }
}

/// Calls `note` for the tables of a change that may affect a sequence.
fn numbered(change: &Change<'_>, mut note: impl FnMut(u32)) {
    let mut of = |relation: &Relation| {
        if relation.schema != synapse_engine_setup::SCHEMA {
            note(relation.oid.0);
        }
    };
    match change {
        Change::Insert { relation, .. } => of(relation),
        Change::Truncate { relations, options } if options.restart_identity => relations.iter().for_each(|r| of(r)),
        Change::Truncate { .. } | Change::Update { .. } | Change::Delete { .. } | Change::Message { .. } => {}
    }
}
