//! Handles failed attempts: another attempt follows, or transactions of that origin wait for an operator or for a
//! change of the catalogue.

use std::time::{Duration, Instant};

use synapse_engine_change::Part;
use synapse_engine_context::error::Error;
use synapse_engine_context::peer::{Again, Stop, Trying};
use synapse_engine_context::policy_rows;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{Origin, TxnId};
use synapse_engine_plan::{Path, Undecided};
use synapse_engine_replication::{Policy, Recheck};
use synapse_engine_statements::{Remedy, Session};
use synapse_wal_types::ErrorClass;

use super::Applier;
use crate::batch::Failure;
use crate::feed::{Feed, Next};

/// The longest pause before a transaction that gave way is tried again.
const GIVE_WAY_MAX_MILLIS: u64 = 200;

impl Applier {
    /// Handles a failed attempt. Returns whether to continue at once.
    pub(super) async fn failed(
        &mut self,
        origin: Origin,
        txns: &[Next],
        path: Path,
        failure: Failure,
    ) -> Result<bool, Error> {
        self.shared.counters.retries.add(1);
        let remedy = failure.remedy();
        if let Failure::Plan(synapse_engine_plan::Error::Undecided(undecided)) = &failure
            && self.is_answered(undecided)?
        {
            return Ok(true);
        }
        tracing::debug!(%origin, transactions = txns.len(), ?path, error = %failure, ?remedy, "an attempt failed");
        if txns[0].part() != Part::Whole {
            // Its parts were taken from the feed: read them again.
            let after = lock(&self.kernel).frontier().get(origin);
            let feed = Feed::start(&self.applying, origin, after, self.stop.child_token());
            let queue = self.queue(origin);
            queue.feed = feed;
            queue.waiting.clear();
        }
        if matches!(failure, Failure::Orphaned | Failure::OtherKeys) || self.pauses_domain_checks(&failure) {
            // Try once more: the next attempt keeps the rows that are deleted, knows the foreign keys, or takes the values.
            return Ok(true);
        }
        let queue = self.queue(origin);
        match remedy {
            Remedy::Reconnect => return Err(failure.into_error()),
            Remedy::Smaller => {
                queue.at_most = (txns.len() / 2).max(1);
                queue.gave_way += 1;
                let longest = (5 << queue.gave_way.min(6)).min(GIVE_WAY_MAX_MILLIS);
                let pause = Duration::from_millis(rand::random_range(1..=longest));
                let mut message = failure.to_string();
                if let Some(holder) = self.lock_holder(&txns[0], &failure).await {
                    message += &format!("; {holder} holds locks on rows that it writes");
                }
                note(
                    &mut self.shared.peers().entry(origin.node).or_default().trying,
                    txns[0].stamp().txn,
                    message,
                );
                tokio::time::sleep(pause).await;
                return Ok(true);
            }
            Remedy::Exact if path == Path::Set => {
                queue.path = Path::Exact;
                return Ok(true);
            }
            Remedy::Exact | Remedy::Catalogue | Remedy::Fetch | Remedy::Operator => {}
        }
        // The next attempt covers everything that is mended from here on. Explaining this failure may take a while.
        let looked = Instant::now();
        // The known catalogue may be out of date: a column, an index or a type may have changed.
        if self.catalog_has_changed(origin).await? || self.dropped_there(origin, &failure).await {
            return Ok(true);
        }
        if txns.len() > 1 {
            // Try them one by one, so that the transactions before the failing one are applied.
            self.queue(origin).at_most = 1;
            return Ok(true);
        }
        let message = self.explain(&txns[0], &failure).await;
        self.stop_line(origin, &txns[0], &failure, (message, looked));
        Ok(false)
    }

    /// Whether the next attempt takes a value that a domain has just refused.
    pub(crate) fn pauses_domain_checks(&mut self, failure: &Failure) -> bool {
        let Failure::Apply(error) = failure else { return false };
        let sessions = self.sessions.values_mut();
        sessions.fold(false, |is_new, it| it.pauses_domain_checks_for(error) | is_new)
    }

    /// Reads the catalogue. Returns whether it differs from the one with which the queue's last attempt began.
    async fn catalog_has_changed(&mut self, origin: Origin) -> Result<bool, Error> {
        self.applying.refresh(&mut self.catalog).await?;
        if self.shared.directory().fingerprint == self.queue(origin).tried {
            return Ok(false);
        }
        if let Some(session) = self.sessions.get_mut(&origin) {
            session.forget_tables();
        }
        Ok(true)
    }

    /// Handles a failed re-check. Returns whether to continue at once.
    pub(super) async fn recheck_failed(&mut self, recheck: &Recheck, failure: &Failure) -> Result<bool, Error> {
        tracing::debug!(error = %failure, marker = %recheck.marker, "a re-check failed; retrying");
        self.shared.counters.retries.add(1);
        if self.pauses_domain_checks(failure) {
            return Ok(true);
        }
        let txn = TxnId {
            origin: recheck.origin,
            lsn: recheck.last,
        };
        note(
            &mut self.applying.rechecking.lock().expect(UNPOISONED),
            txn,
            failure.to_string(),
        );
        match failure.remedy() {
            Remedy::Smaller | Remedy::Reconnect => {}
            Remedy::Exact | Remedy::Catalogue | Remedy::Fetch | Remedy::Operator => {
                let before = self.shared.directory().fingerprint;
                self.applying.refresh(&mut self.catalog).await?;
                self.sessions.values_mut().for_each(Session::forget_tables);
                if self.shared.directory().fingerprint != before {
                    return Ok(true);
                }
                self.rests = Some(Again::after(self.rests, Instant::now()));
            }
        }
        Ok(false)
    }

    /// Whether an operator has set another policy since. The transaction that sets it may be behind the one that waits
    /// for it.
    fn is_answered(&self, undecided: &Undecided) -> Result<bool, Error> {
        policy_rows::learn_from_journals(&self.shared, &self.kernel)?;
        let kernel = lock(&self.kernel);
        let policies = kernel.policies();
        Ok(policies.at(undecided.row.table, policies.latest()).policy != Policy::Error)
    }

    fn stop_line(&mut self, origin: Origin, next: &Next, failure: &Failure, (message, looked): (String, Instant)) {
        let txn = next.stamp().txn;
        let (table, key) = failure.place(next);
        let class = if failure.is_bug() {
            ErrorClass::Bug
        } else {
            ErrorClass::Definite
        };
        let mut peers = self.shared.peers();
        let peer = peers.entry(origin.node).or_default();
        let before = peer.stop.take().filter(|stop| stop.txn == txn);
        if before.as_ref().is_none_or(|stop| stop.message != message) {
            tracing::error!(%txn, error = %message, table, "cannot apply a transaction; later ones of the same origin wait while it is retried");
        }
        peer.trying = None;
        peer.stop = Some(Stop {
            txn,
            class,
            message,
            table,
            key,
            again: Again::after(before.map(|stop| stop.again), looked),
        });
        drop(peers);
        self.shared.wake_applier();
    }

    /// Tries stopped links again at once when the catalogue has changed: most wait for a table, a column, a privilege.
    pub(super) async fn look_again(&mut self) -> Result<(), Error> {
        if self.shared.peers().values().all(|peer| peer.stop.is_none()) {
            return Ok(());
        }
        self.applying.refresh(&mut self.catalog).await?;
        // Other tasks read the catalogue too. So the catalogue of the queue's last attempt counts, not the one that was
        // read last.
        let now = self.shared.directory().fingerprint;
        let mut peers = self.shared.peers();
        for (origin, _) in self.queues.iter().filter(|(_, queue)| queue.tried != now) {
            if let Some(session) = self.sessions.get_mut(origin) {
                session.forget_tables();
            }
            let peer = peers.entry(origin.node).or_default();
            peer.stop.take_if(|stop| stop.txn.origin == *origin);
        }
        Ok(())
    }

    pub(super) async fn skip_if_asked(&mut self, origin: Origin) -> Result<bool, Error> {
        let asked = {
            let mut peers = self.shared.peers();
            let Some(peer) = peers.get_mut(&origin.node) else {
                return Ok(false);
            };
            let skip = peer.skip.take();
            let Some(stop) = peer.stop.as_ref().filter(|stop| Some(stop.txn) == skip) else {
                return Ok(false);
            };
            stop.message.clone()
        };
        let queue = self.queue(origin);
        let next = match queue.waiting.pop_front() {
            Some(next) => next,
            None => match queue.feed.peek()? {
                Some(next) => {
                    queue.feed.pass();
                    next
                }
                None => return Ok(false),
            },
        };
        self.skip(origin, &next, &asked).await.map_err(Failure::into_error)?;
        self.shared.peers().entry(origin.node).or_default().stop = None;
        self.shared.wake_applier();
        Ok(true)
    }
}

/// Notes that a transaction has failed and is tried again: since when, and why it failed last.
fn note(trying: &mut Option<Trying>, txn: TxnId, message: String) {
    match trying.as_mut().filter(|trying| trying.txn == txn) {
        Some(trying) => trying.message = message,
        None => {
            let since = Instant::now();
            *trying = Some(Trying { txn, since, message });
        }
    }
}
