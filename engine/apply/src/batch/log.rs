//! Writes the conflicts of a batch into `synapse.conflict_log`, in the transaction that resolves them.

mod images;

use std::collections::HashMap;

use synapse_engine_context::shared::Shared;
use synapse_engine_identity::{RowId, TableId};
use synapse_engine_plan::{Batch, Conflict, Row, Table};
use synapse_engine_replication::Outcome;
use synapse_engine_statements::{Executed, Logged, LoggedConflict, Transaction};

use super::failure::Failure;
use crate::applying::Applying;
use crate::conflicts::{Class, Met, NO_POLICY, policy_of};
use crate::feed::Next;
use images::{images, json};

/// The conflicts of one batch.
pub(super) struct Log {
    /// All of them.
    conflicts: Vec<Conflict>,
    /// The first of them, as many as the rate allows.
    chosen: Vec<Chosen>,
    room: usize,
}

/// A conflict for the log.
struct Chosen {
    conflict: LoggedConflict,
    /// Its id, once it is in the log.
    id: Option<i64>,
    /// Whether the log entry is final: the row was deleted after it was logged.
    is_final: bool,
}

impl Chosen {
    /// `remote` is the incoming row, as JSON.
    fn new(conflict: &Conflict, remote: Option<String>) -> Self {
        Chosen {
            conflict: LoggedConflict {
                row: conflict.row,
                kind: conflict.kind.name(),
                policy: policy_of(conflict),
                verdict: conflict.met.outcome.name(),
                remote,
                local_stamp: (conflict.met.by, conflict.met.hlc),
                remote_stamp: (conflict.txn, conflict.hlc),
            },
            id: None,
            is_final: false,
        }
    }
}

impl Log {
    /// Chooses at most `room` of the conflicts of a batch of `txns`.
    pub(super) fn of(batch: &Batch<'_>, txns: &[Next], room: u64) -> Self {
        let mut log = Log {
            conflicts: Vec::new(),
            chosen: Vec::new(),
            room: usize::try_from(room).unwrap_or(usize::MAX),
        };
        log.add(batch, txns, batch.conflicts.clone());
        log
    }

    /// Adds conflicts, in the order in which they were found.
    pub(super) fn add(&mut self, batch: &Batch<'_>, txns: &[Next], found: Vec<Conflict>) {
        let chosen = &found[..self.room.saturating_sub(self.chosen.len()).min(found.len())];
        let mut images = images(batch, txns, chosen);
        let entry = |(at, conflict)| Chosen::new(conflict, images.remove(&at));
        self.chosen.extend(chosen.iter().enumerate().map(entry));
        self.conflicts.extend(found);
    }

    /// Adds a conflict between a row and another one that excludes it. `remote` is the incoming row.
    pub(super) fn displaced(&mut self, table: &Table, conflict: Conflict, remote: &Row<'_>) {
        if self.chosen.len() == self.conflicts.len() && self.chosen.len() < self.room {
            let remote = json(table, remote).to_string();
            self.chosen.push(Chosen::new(&conflict, Some(remote)));
        }
        self.conflicts.push(conflict);
    }

    /// How many conflicts were found so far.
    pub(super) const fn found(&self) -> usize {
        self.conflicts.len()
    }

    /// Forgets all conflicts but the first `found`, also in the log.
    pub(super) async fn take_back(&mut self, transaction: &mut Transaction<'_>, found: usize) -> Result<(), Failure> {
        let later = self.chosen.drain(found.min(self.chosen.len())..);
        let ids: Vec<i64> = later.filter_map(|chosen| chosen.id).collect();
        self.conflicts.truncate(found);
        if !ids.is_empty() {
            transaction.unlog_conflicts(&ids).await?;
        }
        Ok(())
    }

    /// Whether a conflict over `row` was found.
    pub(super) fn has(&self, row: RowId) -> bool {
        self.conflicts.iter().any(|conflict| conflict.row == row)
    }

    /// The rows over which a conflict was found.
    pub(super) fn rows(&self) -> impl Iterator<Item = RowId> + '_ {
        self.conflicts.iter().map(|conflict| conflict.row)
    }

    /// Of `rows`, which are sorted, those over which a conflict is to be logged.
    pub(super) fn chosen_of(&self, rows: &[RowId]) -> Vec<RowId> {
        let chosen = self.chosen.iter().map(|chosen| chosen.conflict.row);
        let mut chosen: Vec<RowId> = chosen.filter(|row| rows.binary_search(row).is_ok()).collect();
        chosen.sort_unstable();
        chosen.dedup();
        chosen
    }

    /// Makes the log entries of `rows`, which are sorted, final: the rows are about to be deleted.
    pub(super) fn keep_as_logged(&mut self, rows: &[RowId]) {
        for chosen in &mut self.chosen {
            chosen.is_final |= rows.binary_search(&chosen.conflict.row).is_ok();
        }
    }

    /// The number of conflicts in which the incoming write changed nothing.
    pub(super) fn lost(&self) -> u64 {
        let lost = self
            .conflicts
            .iter()
            .filter(|conflict| conflict.met.outcome == Outcome::Local);
        lost.count() as u64
    }

    /// Logs the conflicts of `rows`, which are sorted, locked, and about to be written. If a row was no longer as it
    /// was when locked, it was not written and comes here again: then its log entry is replaced.
    pub(super) async fn write(
        &mut self,
        transaction: &mut Transaction<'_>,
        applying: &Applying,
        batch: &Batch<'_>,
        rows: &[RowId],
    ) -> Result<(), Failure> {
        let due = |chosen: &&mut Chosen| !chosen.is_final && rows.binary_search(&chosen.conflict.row).is_ok();
        let mut due: Vec<_> = self.chosen.iter_mut().filter(due).collect();
        if due.is_empty() {
            return Ok(());
        }
        let before: Vec<i64> = due.iter_mut().filter_map(|chosen| chosen.id.take()).collect();
        if !before.is_empty() {
            transaction.unlog_conflicts(&before).await?;
        }
        let conflicts: Vec<LoggedConflict> = due.iter().map(|chosen| chosen.conflict.clone()).collect();
        match transaction.log_conflicts(batch, &conflicts).await? {
            Logged::As(ids) => {
                for (chosen, id) in due.into_iter().zip(ids) {
                    chosen.id = Some(id);
                }
                applying.conflicts.log_takes();
            }
            // This usually lasts. It is reported once, until the log accepts conflicts again.
            Logged::Refused(refusal) => {
                if applying.conflicts.log_refuses() {
                    tracing::warn!(%refusal, "cannot write synapse.conflict_log; conflicts are resolved and counted, but not logged");
                }
            }
        }
        Ok(())
    }

    /// The batch's conflicts, to be counted when it is committed.
    pub(super) fn met(self, shared: &Shared, batch: &Batch<'_>, executed: &Executed) -> Met {
        let mut met = Met::default();
        let mut logged = self.chosen.iter().map(|chosen| chosen.id.is_some());
        let directory = shared.applier_directory();
        // The batch does not know the tables of rows that a TRUNCATE deleted.
        let mut names: HashMap<TableId, String> = HashMap::new();
        let mut name_of = |row: RowId| {
            let known = || batch.rows.get(&row).map(|(table, _)| table);
            let table = || known().or_else(|| directory.by_id(row.table));
            let name = || table().map_or_else(unnamed, |table| name(table));
            names.entry(row.table).or_insert_with(name).clone()
        };
        for conflict in &self.conflicts {
            let class = Class {
                table: name_of(conflict.row),
                kind: conflict.kind.name(),
                policy: policy_of(conflict),
            };
            if logged.next().unwrap_or(false) {
                met.logged += 1;
            } else {
                *met.left_out.entry(class.clone()).or_default() += 1;
            }
            *met.found.entry(class).or_default() += 1;
        }
        // Changes of tables without a key that found no row.
        let missing = [
            ("update_missing", &executed.update_missing),
            ("delete_missing", &executed.delete_missing),
        ];
        for (kind, tables) in missing {
            for (id, count) in tables {
                let table = directory.by_id(*id).map_or_else(unnamed, |table| name(table));
                let policy = NO_POLICY.to_owned();
                *met.found.entry(Class { table, kind, policy }).or_default() += count;
            }
        }
        met
    }
}

fn name(table: &Table) -> String {
    format!("{}.{}", table.schema, table.name)
}

/// The name for a table that was dropped meanwhile.
fn unnamed() -> String {
    "?".to_owned()
}
