//! The exact path: lock, barrier, resolve, write.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use synapse_engine_context::stream::lock;
use synapse_engine_identity::RowId;
use synapse_engine_plan::{
    Batch, Conflict, Constrained, Exact, ExactWrite, Mapping, Scope, Span, Tables, Unsent, Values, writes_of,
};
use synapse_engine_replication::{Action, Event, ExactPath, Kind};
use synapse_engine_statements::{Transaction, Written};
use synapse_wal_types::Lsn;

use super::failure::Failure;
use super::locked_rows::{self, ExtraRows};
use super::log::Log;
use super::order::Order;
use super::{computed, values};
use crate::applier::Applier;
use crate::feed::Next;

/// Capture reads a barrier within milliseconds, unless it reads a large transaction or the server stands still.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(30);

/// The context of a round of the exact path.
#[derive(Clone, Copy)]
pub(super) struct ExactRound<'b, 'a> {
    pub(super) batch: &'b Batch<'a>,
    pub(super) span: Span,
    pub(super) scope: Scope,
    /// Rows that dropped out of the batch's statements.
    pub(super) dropped: &'b HashSet<RowId>,
    /// Rows of a re-check for which no conflict was reported.
    pub(super) unreported: &'b HashSet<RowId>,
    /// The transactions of the batch, or of the one that is re-checked.
    pub(super) txns: &'b [Next],
}

impl Applier {
    /// Takes rows through the exact path. `found` has the keys of rows that the batch does not know.
    pub(super) async fn exactly(
        &mut self,
        transaction: &mut Transaction<'_>,
        of: &ExactRound<'_, '_>,
        mut found: ExtraRows,
        contested: Vec<RowId>,
        dropouts: Vec<RowId>,
        log: &mut Log,
    ) -> Result<ExtraRows, Failure> {
        let mut exact_path = ExactPath::new(contested, self.next_barrier);
        let mut action = exact_path.advance(Event::Executed(dropouts));
        let mut order = None;
        loop {
            let mut more = ExtraRows::default();
            let batch = found.with(of.batch);
            let round = ExactRound { batch: &batch, ..*of };
            let event = match action {
                Action::Commit => {
                    drop(batch);
                    return Ok(found);
                }
                Action::GiveUp => return Err(Failure::GaveWay),
                Action::Lock(mut rows) => {
                    let order = order.get_or_insert_with(|| Order::of(of.txns, &self.shared.applier_directory()));
                    order.sort(&mut rows);
                    transaction.lock(round.batch, &rows).await?;
                    Event::Locked
                }
                Action::Barrier(id) => {
                    self.next_barrier = self.next_barrier.max(id + 1);
                    self.barrier(id).await?;
                    Event::BarrierRead
                }
                Action::Write(rows) => {
                    self.find_late(&round, &rows, log);
                    log.write(transaction, &self.applying, round.batch, &rows).await?;
                    self.shared.counters.rows_exact.add(rows.len() as u64);
                    let written;
                    (written, more) = self.write(transaction, &round, &rows, log).await?;
                    let Written { again, absent } = written;
                    Event::Written { again, absent }
                }
                Action::AwaitLate => self.await_late(transaction).await?,
            };
            drop(batch);
            found.extend(more);
            action = exact_path.advance(event);
        }
    }

    /// Finds conflicts with local writes that capture had not read when the verdicts were taken. It has read them now.
    fn find_late(&self, round: &ExactRound<'_, '_>, rows: &[RowId], log: &mut Log) {
        let unseen = |row: &RowId| round.dropped.contains(row) || round.unreported.contains(row);
        let open = rows.iter().filter(|row| unseen(row) && !log.has(**row));
        let open: HashSet<RowId> = open.copied().collect();
        if open.is_empty() {
            return;
        }
        let directory = self.shared.applier_directory();
        let mut kernel = lock(&self.kernel);
        let mut found: BTreeMap<RowId, Conflict> = BTreeMap::new();
        for next in round.txns {
            let stamp = next.stamp();
            for change in next.block.changes_of(next.at) {
                let Some(mapping) = directory
                    .find(change.relation())
                    .and_then(|table| Mapping::of_applied(change.relation(), &table).ok())
                else {
                    continue;
                };
                let rules = Arc::clone(kernel.policies().at(mapping.table().id, stamp.epoch));
                for write in writes_of(&mapping, &change, &rules).into_iter().flatten() {
                    if !open.contains(&write.row) {
                        continue;
                    }
                    if let Some(met) = kernel.registers_mut().met_other_origins(&stamp, write.row) {
                        let conflict = Conflict {
                            row: write.row,
                            txn: stamp.txn,
                            hlc: stamp.hlc,
                            kind: Kind::of(&write.op, met.row_state),
                            met,
                        };
                        found.insert(write.row, conflict);
                    }
                }
            }
        }
        drop(kernel);
        log.add(round.batch, round.txns, found.into_values().collect());
    }

    /// Writes locked rows as their registers say.
    async fn write<'a>(
        &mut self,
        transaction: &mut Transaction<'_>,
        round: &ExactRound<'_, 'a>,
        rows: &[RowId],
        log: &mut Log,
    ) -> Result<(Written, ExtraRows), Failure> {
        let exacts: Vec<Exact<'a>> = {
            let mut kernel = lock(&self.kernel);
            let registers = kernel.registers_mut();
            let exact = |row: &RowId| Exact::of(registers, round.batch, round.span, *row).transpose();
            rows.iter().filter_map(exact).collect::<Result<_, _>>()?
        };
        let unsent = exacts.iter().filter(|exact| !exact.unsent.is_empty());
        let unsent = unsent.map(|exact| Unsent {
            row: exact.row,
            key: locked_rows::key_alone(exact),
            columns: exact.unsent.clone(),
        });
        self.unsent.extend(unsent);
        let deletes = exacts.iter().filter(|exact| exact.write == ExactWrite::Delete);
        self.deleted.extend(deletes.map(|exact| exact.row));
        let lives = exacts
            .iter()
            .filter(|exact| matches!(exact.write, ExactWrite::Live { .. }));
        self.came.extend(lives.map(|exact| exact.row));
        let stood = self.stood(transaction, round, &exacts).await?;
        let made = self.make(transaction, round, &exacts, &stood).await?;
        let mut exacts: Vec<Exact<'_>> = exacts;
        computed::give(&mut exacts, &made);
        let apart = |exact: &Exact<'_>| exact.table.constrained != Constrained::No;
        let (mut apart, mut plain): (Vec<_>, Vec<_>) = exacts.into_iter().partition(apart);
        let mut missing = locked_rows::missing(&apart, &Values::default(), round, &stood);
        let written = match transaction.write(&plain, &Values::default(), round.scope).await {
            Err(synapse_engine_statements::Error::MissingValues { rows }) => {
                missing.extend(rows);
                None
            }
            written => Some(written?),
        };
        let mut fetched = values::fetch(&self.shared, &missing).await?;
        let gone = self.fill(round, &missing, &mut fetched).await?;
        for exacts in [&mut apart, &mut plain] {
            exacts.retain_mut(|exact| !gone.contains(&exact.row) || exact.goes_too(transaction.is_there(exact.row)));
        }
        let values = fetched.values()?;
        let mut written = match written {
            Some(written) => written,
            None => transaction.write(&plain, &values, round.scope).await?,
        };
        let (more, found) = self
            .resolve_exclusions(transaction, round, &apart, &values, &stood, log)
            .await?;
        written.again.extend(more.again);
        written.absent.extend(more.absent);
        Ok((written, found))
    }

    /// Called when rows that are to be deleted were not found. A transaction may have inserted them whose commit
    /// capture has read, but which is not visible yet. Waits for such transactions.
    async fn await_late(&self, transaction: &mut Transaction<'_>) -> Result<Event, Failure> {
        let late = lock(&self.kernel).late(&transaction.take_in_progress());
        if late.is_empty() {
            return Ok(Event::NoneLate);
        }
        tracing::debug!(transactions = late.len(), "waiting until commits are visible");
        match transaction.await_visible(&late).await? {
            true => Ok(Event::LateVisible),
            false => Err(self.not_visible()),
        }
    }

    /// Gives up on a commit that does not become visible. A full journal may be why it has no quorum.
    pub(super) fn not_visible(&self) -> Failure {
        self.shared.logs.note_blocked_applier();
        Failure::NotVisible
    }

    /// Commits a barrier with a new number, and waits until capture has read it.
    pub(crate) async fn wait_for_barrier(&mut self) -> Result<(), Failure> {
        let id = self.next_barrier;
        self.next_barrier += 1;
        self.barrier(id).await
    }

    async fn barrier(&self, id: u64) -> Result<(), Failure> {
        let mut read = self.shared.stream.barrier.subscribe();
        self.barriers.commit(id).await?;
        let passed = tokio::time::timeout(BARRIER_TIMEOUT, read.wait_for(|last| *last >= id)).await;
        passed.map(|_| ()).map_err(|_| Failure::BarrierTimedOut)
    }

    /// Waits until capture has read the marker of the re-check of `of`.
    pub(super) async fn wait_for_recheck(&self, of: Lsn) {
        let mut applier_wakeup = self.shared.applier_wakeup.subscribe();
        let pending = || {
            lock(&self.kernel)
                .stamper()
                .state()
                .rechecks
                .iter()
                .any(|r| r.marker == of)
        };
        while pending() {
            if applier_wakeup.changed().await.is_err() {
                return;
            }
        }
    }
}
