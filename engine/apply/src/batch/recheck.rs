//! Re-checks: rows that a local transaction wrote before capture had read it are resolved once more.

use std::collections::HashSet;
use std::sync::Arc;

use synapse_engine_change::{Block, Change};
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{RowId, TxnId};
use synapse_engine_plan::{Batch, Mapping, Scope, Span, Table, Tables, left_behind, rows_of, values_brought};
use synapse_engine_replication::{Decided, MarkerKind, Recheck};

use super::failure::Failure;
use super::{BatchOptions, values};
use crate::applier::Applier;
use crate::feed::Next;

/// The rows that a re-check resolves again.
struct Suspects<'a> {
    /// Its rows, all of them contested.
    batch: Batch<'a>,
    /// Tables that this node truncated itself.
    emptied: Vec<Arc<Table>>,
    /// The transactions of a peer that wrote them.
    txns: Vec<Next>,
    /// The last transaction, if any was found.
    last: Option<Next>,
}

impl Applier {
    /// Resolves rows of an earlier batch again, if a local transaction wrote them without being seen by the verdicts.
    pub(crate) async fn recheck(&mut self, recheck: Recheck) -> Result<(), Failure> {
        let Recheck {
            origin, first, last, ..
        } = recheck;
        if origin == self.shared.me {
            values::journalled(&self.shared, TxnId { origin, lsn: last }).await?;
        }
        let blocks = values::blocks(&self.shared, origin, first, last).await?;
        let Suspects {
            batch,
            emptied,
            txns,
            last: latest,
        } = self.suspects(&recheck, &blocks);
        let Some(latest) = latest.filter(|_| !batch.rows.is_empty() || !emptied.is_empty()) else {
            lock(&self.kernel).recheck_done(&recheck);
            return Ok(());
        };
        self.shared.counters.rows_rechecked.add(batch.rows.len() as u64);
        self.unsent.clear();
        // No session belongs to this node's own transactions: any session will do.
        let through = match origin == self.shared.me {
            true => self.sessions.keys().next().copied().unwrap_or(origin),
            false => origin,
        };
        let mut session = self.take_session(through)?;
        let decided = self.begin_recheck(&recheck, &batch.contested);
        let (kind, span) = (MarkerKind::Recheck { of: recheck.marker }, Span { origin, first, last });
        let begin = self.begin(kind, span, Some(&latest), &decided);
        let carry = BatchOptions {
            scope: Scope::EveryAuthor,
            unreported: self.unreported(&recheck, &batch),
            emptied,
            ..BatchOptions::of(&txns)
        };
        let done = async {
            let mut transaction = session.begin(begin).await?;
            self.keep(&mut transaction, origin).await?;
            let done = self.carry_out(&mut transaction, &batch, span, carry).await?;
            let looked = self
                .look_for_orphans(&mut transaction, (origin, &latest.stamp()), &[], done.gone)
                .await?;
            transaction.commit().await?;
            self.applying.left_behind.take_from(&mut self.unsent, &self.kernel);
            self.tell_orphans(looked);
            self.reported.note((origin, last), decided.at, done.conflicts);
            let now = self.shared.stream.clock.monotonic();
            self.applying.conflicts.count(now, done.met);
            // The re-check stays pending until capture has read its marker. Wait for that, so that it runs only once.
            self.wait_for_recheck(recheck.marker).await;
            Ok(())
        };
        let done = done.await;
        self.sessions.insert(through, session);
        match &done {
            Ok(()) if self.kept.remove(&origin).is_some() => self.applying.orphans.noted(),
            Ok(()) => {}
            Err(_) => lock(&self.kernel).given_up(),
        }
        done
    }

    /// Rows for which no conflict was reported; none where that is not known.
    fn unreported(&self, recheck: &Recheck, batch: &Batch<'_>) -> HashSet<RowId> {
        let Some(reported) = self.reported.by(recheck) else {
            return HashSet::new();
        };
        let rows = batch.rows.keys().copied();
        rows.filter(|row| !reported.contains(row)).collect()
    }

    fn begin_recheck(&self, recheck: &Recheck, rows: &[RowId]) -> Decided {
        let mut kernel = lock(&self.kernel);
        let decided = kernel.begin(MarkerKind::Recheck { of: recheck.marker }, recheck.origin, recheck.last);
        for row in rows {
            kernel.remember(*row);
        }
        decided
    }

    /// Rows of the batch that a local transaction wrote between the batch's verdicts and its marker.
    fn suspects<'a>(&self, recheck: &Recheck, blocks: &'a [Arc<Block>]) -> Suspects<'a> {
        let directory = self.shared.directory();
        let mut kernel = lock(&self.kernel);
        let mut batch = Batch::default();
        let (mut emptied, mut txns, mut last) = (Vec::new(), Vec::new(), None);
        for block in blocks {
            for (at, txn) in block.transactions.iter().enumerate() {
                if txn.lsn < recheck.first || txn.lsn > recheck.last {
                    continue;
                }
                let next = Next {
                    block: Arc::clone(block),
                    at,
                };
                // Conflicts of a local transaction are found by the transactions that are in conflict with it.
                if recheck.origin != self.shared.me {
                    txns.push(next.clone());
                }
                last = Some(next);
                for change in block.changes_of(at) {
                    let Some(table) = directory.find(change.relation()) else {
                        continue;
                    };
                    let Ok(mapping) = Mapping::of_applied(change.relation(), &table) else {
                        continue;
                    };
                    if let Change::Truncate { .. } = change {
                        if recheck.origin == self.shared.me {
                            emptied.push(table);
                        }
                        continue;
                    }
                    if let Some(keys) = rows_of(&mapping, &change)[0].zip(left_behind(&mapping, &change)) {
                        batch.note_left_behind(keys, &block.stamp(at));
                    }
                    for row in rows_of(&mapping, &change).into_iter().flatten() {
                        let values = values_brought(&mapping, &change, row);
                        if let Some(values) = values
                            && kernel.needs_recheck(recheck, row)
                        {
                            batch.rows.insert(row, (Arc::clone(&table), values));
                        }
                    }
                }
            }
        }
        batch.contested = batch.rows.keys().copied().collect();
        batch.contested.sort_unstable();
        Suspects {
            batch,
            emptied,
            txns,
            last,
        }
    }
}
