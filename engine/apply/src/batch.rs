//! One transaction of the applier: planned, executed, taken through the exact path, committed.

mod computed;
mod exact;
mod exclusion;
mod failure;
mod fill;
mod locked_rows;
mod log;
mod order;
mod orphans;
mod parts;
mod pieces;
mod recheck;
mod removed_references;
mod reported;
mod truncated;
mod unchecked_references;
mod values;

pub(crate) use values::as_json;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use synapse_engine_change::Change;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{Epoch, Origin, RowId};
use synapse_engine_plan::{Batch, Builder, Path, Row, Scope, Span, Table, Tables};
use synapse_engine_replication::{Decided, Marker, MarkerKind};
use synapse_engine_statements::{Begin, Session, Transaction, Which};
use synapse_wal_types::{Lsn, PgTimestamp, Xid};

use crate::applier::{Applier, Known};
use crate::conflicts::Met;
use crate::feed::Next;
use exact::ExactRound;
pub use failure::Failure;
use locked_rows::ExtraRows;
use log::Log;
pub(crate) use orphans::Kept;
pub(crate) use pieces::{changes_schema, has_rows};
pub(crate) use removed_references::Displacement;
use removed_references::RemovedReferences;
pub(crate) use reported::Reported;
pub use values::as_written;

/// What one transaction of the applier carries.
pub enum Work {
    /// Whole transactions of one origin.
    Batch(Vec<Next>),
    /// The first part of a large one; the others follow in the feed. Or one that changes the schema.
    Large(Next),
}

impl Work {
    fn txns(&self) -> &[Next] {
        match self {
            Work::Batch(txns) => txns,
            Work::Large(next) => std::slice::from_ref(next),
        }
    }
}

/// How a batch is carried out.
struct BatchOptions<'t> {
    /// The transactions of the batch, or of the one that is re-checked.
    txns: &'t [Next],
    /// Rows of a re-check for which no conflict was reported.
    unreported: HashSet<RowId>,
    scope: Scope,
    /// The number of conflicts that the same transaction of the applier has logged before.
    logged: u64,
    /// Tables that a local transaction truncated, and whose displaced rows are resolved again.
    emptied: Vec<Arc<Table>>,
}

impl<'t> BatchOptions<'t> {
    fn of(txns: &'t [Next]) -> Self {
        BatchOptions {
            txns,
            unreported: HashSet::new(),
            scope: Scope::Won,
            logged: 0,
            emptied: Vec::new(),
        }
    }
}

/// The result of a batch, to be counted when it is committed.
#[derive(Default)]
struct BatchResult {
    changes: u64,
    /// Conflicts that the incoming write lost.
    skipped: u64,
    met: Met,
    /// Rows over which conflicts were found.
    conflicts: Vec<RowId>,
    gone: RemovedReferences,
}

impl BatchResult {
    fn and(&mut self, more: BatchResult) {
        self.changes += more.changes;
        self.skipped += more.skipped;
        self.met.and(more.met);
        self.conflicts.extend(more.conflicts);
        self.gone.and(more.gone);
    }
}

impl Applier {
    /// Applies all of `work` in one transaction, or nothing of it.
    pub async fn attempt(&mut self, origin: Origin, work: &Work, path: Path) -> Result<(), Failure> {
        let (Some(first), Some(last)) = (work.txns().first(), work.txns().last()) else {
            return Ok(());
        };
        let span = Span {
            origin,
            first: first.stamp().txn.lsn,
            last: last.stamp().txn.lsn,
        };
        self.unsent.clear();
        if let Work::Large(_) = work {
            // Without this, all rows that this node has written since the last horizon would take the exact path.
            self.wait_for_barrier().await?;
        }
        let mut session = self.take_session(origin)?;
        let decided = lock(&self.kernel).begin(MarkerKind::Batch, origin, span.last);
        let done = match work {
            Work::Batch(txns) => self.whole(&mut session, txns, path, &decided, span).await,
            Work::Large(next) => self.parts(&mut session, next, path, &decided, span).await,
        };
        if self.unchanged_keys.take().is_some() {
            self.shared.schema.changed.store(true, Ordering::Release);
            // The gates of a late change are open. A writer then has its table before it meets the fence, and may wait for
            // another lock of the change. The applier yields, so writers that retry would keep the change out for ever.
            // Locking first cures that, but can meet those that read before they write. So the two orders take turns.
            let is_deadlock = done.as_ref().is_err_and(|failure| failure.code() == Some("40P01"));
            self.locks_first = is_deadlock && !self.locks_first;
        }
        self.sessions.insert(origin, session);
        let mut kernel = lock(&self.kernel);
        if done.is_err() {
            kernel.given_up();
            return done;
        }
        if self.kept.remove(&origin).is_some() {
            self.applying.orphans.noted();
        }
        for next in work.txns() {
            kernel.committed(&next.stamp());
        }
        Ok(())
    }

    async fn whole(
        &mut self,
        session: &mut Session,
        txns: &[Next],
        path: Path,
        decided: &Decided,
        span: Span,
    ) -> Result<(), Failure> {
        let begin = self.begin(MarkerKind::Batch, span, txns.last(), decided);
        let truncates = tables_to_lock(txns, &*self.shared.applier_directory());
        let (batch, mut transaction);
        if truncates.is_empty() {
            batch = self.plan(txns, path)?;
            transaction = session.begin(begin).await?;
        } else {
            transaction = session.begin(begin).await?;
            transaction.lock_tables(&truncates).await?;
            // Nobody else writes to these tables under the locks, and capture reads what was written before anything is
            // decided.
            self.wait_for_barrier().await?;
            batch = self.plan(txns, path)?;
        }
        self.keep(&mut transaction, span.origin).await?;
        let done = self
            .carry_out(&mut transaction, &batch, span, BatchOptions::of(txns))
            .await?;
        self.commit(transaction, txns, (span.origin, decided.at), done).await
    }

    /// Commits what was carried out, unless rows would be left that refer to a missing row.
    async fn commit(
        &mut self,
        mut transaction: Transaction<'_>,
        txns: &[Next],
        (origin, decided_at): (Origin, Lsn),
        mut done: BatchResult,
    ) -> Result<(), Failure> {
        let gone = std::mem::take(&mut done.gone);
        let looked = match txns.last() {
            Some(last) => {
                self.look_for_orphans(&mut transaction, (origin, &last.stamp()), txns, gone)
                    .await?
            }
            None => orphans::Looked::default(),
        };
        // The batch may have waited for the row locks of a void commit.
        if self.shared.is_in_doubt() {
            return Err(Failure::NotVisible);
        }
        transaction.commit().await?;
        self.applying.left_behind.take_from(&mut self.unsent, &self.kernel);
        self.tell_orphans(looked);
        if let Some(last) = txns.last() {
            let conflicts = std::mem::take(&mut done.conflicts);
            self.reported
                .note((origin, last.stamp().txn.lsn), decided_at, conflicts);
        }
        self.count(done);
        Ok(())
    }

    /// Decides every write, and merges the changes of each row.
    fn plan<'a>(&self, txns: &'a [Next], path: Path) -> Result<Batch<'a>, Failure> {
        let known = Known::now(&self.shared, &self.drops);
        let mut kernel = lock(&self.kernel);
        let mut builder = Builder::new(path);
        for next in txns {
            builder.add(&mut *kernel, &known, &next.block, next.at)?;
        }
        Ok(builder.finish())
    }

    /// Executes a batch, and takes rows that drop out through the exact path.
    async fn carry_out<'a>(
        &mut self,
        transaction: &mut Transaction<'_>,
        batch: &Batch<'a>,
        span: Span,
        BatchOptions {
            txns,
            unreported,
            scope,
            logged,
            mut emptied,
        }: BatchOptions<'_>,
    ) -> Result<BatchResult, Failure> {
        self.shared.stream.written.fetch_add(1, Ordering::Relaxed);
        emptied.extend(batch.truncated().map(|truncated| Arc::clone(&truncated.table)));
        emptied.retain(|table| lock(&self.kernel).contended(table.id));
        let survivors = values::survivors(&self.shared, &self.kernel, batch).await?;
        let survivors = survivors
            .as_ref()
            .map(values::FromJournals::rows)
            .transpose()?
            .unwrap_or_default();
        let with_returning;
        let batch = match self.returning(batch, &survivors) {
            Some(more) => {
                with_returning = more;
                &with_returning
            }
            None => batch,
        };
        self.deleted.clear();
        self.displaced.clear();
        self.came.clear();
        let mut gone = self.may_go(transaction, batch).await?;
        let room = self.applying.conflicts.room(self.shared.stream.clock.monotonic());
        let mut log = Log::of(batch, txns, room.saturating_sub(logged));
        self.log_truncated(transaction, batch, &mut log).await?;
        let mut executed = match transaction.execute(batch, &survivors).await {
            Err(synapse_engine_statements::Error::NotVisible) => return Err(self.not_visible()),
            executed => executed?,
        };
        self.send_old_rows(transaction, batch).await?;
        self.shared
            .counters
            .rows_guarded
            .add(executed.rows_guarded + executed.rows_inserted);
        let dropped = executed.dropouts.iter().copied().collect();
        let round = ExactRound {
            batch,
            span,
            scope,
            dropped: &dropped,
            unreported: &unreported,
            txns,
        };
        let mut contested = batch.contested.clone();
        let mut found = ExtraRows::default();
        for table in emptied {
            let displaced = transaction.displaced(&table, Which::All).await?;
            contested.extend(found.emptied(batch, &table, displaced));
        }
        let dropouts = std::mem::take(&mut executed.dropouts);
        let found = self
            .exactly(transaction, &round, found, contested, dropouts, &mut log)
            .await?;
        let all = found.with(batch);
        gone.deleted(&all, &self.deleted);
        self.read_missed(transaction, &all, &mut gone).await?;
        gone.displaced(&self.displaced);
        Ok(BatchResult {
            changes: batch.changes as u64,
            skipped: log.lost(),
            conflicts: log.rows().collect(),
            met: log.met(&self.shared, batch, &executed),
            gone,
        })
    }

    /// The batch together with the rows that a TRUNCATE may bring back, as their writers left them. `None` when there
    /// are none.
    fn returning<'s>(&self, batch: &Batch<'s>, survivors: &HashMap<RowId, Row<'s>>) -> Option<Batch<'s>> {
        let directory = self.shared.applier_directory();
        let open = batch.contested.iter().filter(|row| !batch.rows.contains_key(row));
        let found = open.filter_map(|row| {
            let table = Arc::clone(directory.by_id(row.table)?);
            Some((*row, (table, survivors.get(row)?.clone())))
        });
        let found: Vec<_> = found.collect();
        if found.is_empty() {
            return None;
        }
        let mut batch = batch.clone();
        batch.rows.extend(found);
        Some(batch)
    }

    /// If a policy needs whole old rows, this node sends them from here on, too.
    async fn send_old_rows(&self, transaction: &mut Transaction<'_>, batch: &Batch<'_>) -> Result<(), Failure> {
        for set in batch.policies.iter().filter(|set| set.rules.policy.needs_old_rows()) {
            let named = self.shared.numbers.lock().expect(UNPOISONED).name_of(set.table);
            if let Some((schema, table)) = named {
                transaction.send_old_rows(&schema, &table).await?;
            }
        }
        Ok(())
    }

    pub(crate) fn begin(&self, kind: MarkerKind, span: Span, last: Option<&Next>, decided: &Decided) -> Begin {
        let (hlc, commit_ts, stamped) = last.map_or((Default::default(), PgTimestamp(0), Epoch(0)), |next| {
            let txn = &next.block.transactions[next.at];
            (txn.hlc, txn.commit_ts, txn.epoch)
        });
        let Span { origin, first, last } = span;
        let marker = Marker {
            kind,
            origin,
            first,
            last,
            hlc,
            decided_at: decided.at,
            // This node's next writes are made under policies at least as new as those of what it applies.
            epoch: decided.epoch.max(stamped),
            xmin: Xid(0),
        };
        Begin {
            marker,
            commit_ts,
            horizon: decided.horizon,
            our_roidents: self.roidents.clone(),
        }
    }

    /// Counts what is committed.
    fn count(&self, done: BatchResult) {
        let counters = &self.shared.counters;
        counters.applied_batches.add(1);
        counters.applied_changes.add(done.changes);
        counters.rows_skipped.add(done.skipped);
        self.applying
            .conflicts
            .count(self.shared.stream.clock.monotonic(), done.met);
    }

    /// Takes out the session of an origin for one transaction. The caller puts it back.
    pub(crate) fn take_session(&mut self, origin: Origin) -> Result<Session, Failure> {
        let session = self.sessions.remove(&origin).filter(|session| !session.is_closed());
        session.ok_or(Failure::SessionLost(origin))
    }

    /// Skips a transaction, and keeps it for an operator to look at.
    pub async fn skip(&mut self, origin: Origin, next: &Next, reason: &str) -> Result<(), Failure> {
        let stamp = next.stamp();
        let (first, last) = (stamp.txn.lsn, stamp.txn.lsn);
        let span = Span { origin, first, last };
        let changes = values::as_json(next);
        let mut session = self.take_session(origin)?;
        let decided = lock(&self.kernel).begin(MarkerKind::Batch, origin, stamp.txn.lsn);
        let begin = self.begin(MarkerKind::Batch, span, Some(next), &decided);
        let done = async {
            let mut transaction = session.begin(begin).await?;
            transaction.skip(stamp.txn, reason, &changes).await?;
            transaction.commit().await.map_err(Failure::from)
        };
        let done = done.await;
        self.sessions.insert(origin, session);
        let mut kernel = lock(&self.kernel);
        match done {
            Ok(()) => kernel.committed(&stamp),
            Err(_) => kernel.given_up(),
        }
        done
    }
}

/// Tables that the transactions truncate.
fn tables_to_lock(txns: &[Next], tables: &impl Tables) -> Vec<Arc<Table>> {
    let mut found: Vec<Arc<Table>> = Vec::new();
    for next in txns {
        for change in next.block.changes_of(next.at) {
            if let Change::Truncate { relation, .. } = change
                && let Some(table) = tables.find(relation)
                && found.iter().all(|t| t.id != table.id)
            {
                found.push(table);
            }
        }
    }
    // Tables are always locked in the same order.
    found.sort_by(|a, b| (&a.schema, &a.name).cmp(&(&b.schema, &b.name)));
    found
}
