//! COMMIT in its stages (xact.c, RecordTransactionCommit). The timestamp is taken, then the record is inserted, then
//! flushed. Only then does the transaction become visible and release its locks. Others may overtake it at every stage.

use synapse_engine_replication::{MarkerKind, Message};
use synapse_wal_types::{Lsn, PgTimestamp};

use super::schema::Table;
use super::server::Server;
use super::session::{Kind, Running, SessionId, Stage, Wait};
use super::statement::{Answer, Durability, SqlState, Statement, Step};
use super::wal::{Commit, Item, Tag};
use super::xact::Status;
use crate::rng::Rng;
use crate::schedule::Micros;

impl Server {
    pub(super) fn commit_step(
        &mut self,
        id: SessionId,
        running: &mut Running,
        durability: Durability,
        now: Micros,
        rng: &mut Rng,
    ) -> Step {
        match running.stage {
            Stage::Start => {
                if self.session(id).top().is_none() {
                    self.abort(id);
                    return Step::Done(Ok(Answer::default()));
                }
                if !self.is_as_expected(id) {
                    return Step::Done(Err(SqlState::Altered));
                }
                running.stage = Stage::Stamped(self.clock(now).0);
                let delay = if rng.one_in(20) {
                    rng.between(100, 20_000)
                } else {
                    rng.between(0, 20)
                };
                Step::Again(delay)
            }
            Stage::Stamped(time) => {
                running.stage = Stage::Inserted(self.insert_record(id, time));
                // The record may be flushed and read before the transaction has its timestamp.
                Step::Again(if rng.one_in(20) { rng.between(0, 200) } else { 0 })
            }
            Stage::Inserted(end) => {
                if let Some(top) = self.session(id).top() {
                    self.xacts.set_timestamp(top);
                }
                if durability != Durability::Asynchronous && self.wal.flushed() < end {
                    self.flush_wanted = true;
                    running.wait = Some(Wait::Flush(end));
                    return Step::Blocked;
                }
                if durability == Durability::Quorum && self.released < end {
                    running.wait = Some(Wait::Quorum(end));
                    return Step::Blocked;
                }
                running.stage = Stage::Durable(end);
                let late = self.session(id).kind == Kind::Application && rng.percent(self.temper.late_percent);
                Step::Again(if late { rng.latency(15_000) } else { rng.between(0, 10) })
            }
            Stage::Durable(end) => {
                self.make_visible(id);
                Step::Done(Ok(Answer {
                    committed: Some(end),
                    ..Answer::default()
                }))
            }
        }
    }

    /// Whether the table that migrations change is in the state that the transaction expects, if it wrote to that
    /// table.
    fn is_as_expected(&mut self, id: SessionId) -> bool {
        let migrated = self.migrated;
        let txn = self.txn(id);
        let writes = |item: &Item| {
            matches!(
                item,
                Item::Change {
                    table: Table::Grown,
                    ..
                }
            )
        };
        txn.expects.is_none_or(|expected| expected == migrated) || !txn.items.iter().any(writes)
    }

    fn insert_record(&mut self, id: SessionId, time: i64) -> Lsn {
        let origin = self.session(id).origin;
        let migrated = self.migrated;
        let txn = self.txn(id);
        let commit = Commit {
            end: Lsn::ZERO,
            xid: txn.top.expect("a transaction that wrote nothing has no record"),
            subxids: txn.subxids.clone(),
            commit_ts: PgTimestamp(time),
            items: std::mem::take(&mut txn.items),
            origin,
            migrated,
            tag: txn.tag,
        };
        if let Some((roident, remote)) = origin {
            let progress = self.origins.entry(roident).or_default();
            *progress = remote.max(*progress);
        }
        self.wal.commit(commit)
    }

    fn make_visible(&mut self, id: SessionId) {
        let session = self.session(id);
        let roident = session.origin.map_or(0, |(roident, _)| roident);
        let Some(txn) = session.txn.take() else { return };
        self.migrated = txn.migrates.unwrap_or(self.migrated);
        for xid in txn.top.into_iter().chain(txn.subxids) {
            self.xacts.end(xid, Status::Committed { roident });
        }
        self.release(id);
    }

    /// Finishes a transaction whose record is inserted. It is committed even if its session ends.
    pub(super) fn finish_commit(&mut self, id: SessionId) {
        let Some(running) = self.session(id).running.take() else {
            return;
        };
        match (running.statement, running.stage) {
            (Statement::Commit(_), Stage::Inserted(_) | Stage::Durable(_)) => self.make_visible(id),
            (_, Stage::Start | Stage::Stamped(_) | Stage::Inserted(_) | Stage::Durable(_)) => {}
        }
    }

    /// Lets the commits up to `lsn` stop waiting for a quorum.
    pub(crate) fn release_commits(&mut self, lsn: Lsn) {
        if self.released < lsn {
            self.released = lsn;
            self.wake();
        }
    }

    /// Whether a committed undo covers the local commit that ends at `lsn`.
    pub(crate) fn has_undone(&self, lsn: Lsn) -> bool {
        let later = self.wal.commits().iter().rev().take_while(|commit| commit.end > lsn);
        let mut markers = later.filter_map(|commit| commit.first_message()?.parse().ok());
        markers.any(|message| {
            matches!(message, Message::Marker(it) if it.kind == MarkerKind::Recheck { of: Lsn::ZERO } && lsn <= it.last)
        })
    }

    /// Whether a transaction has committed and is not visible yet.
    pub(crate) fn has_late_commit(&self) -> bool {
        self.xacts.in_progress(None).iter().any(|txn| txn.committed)
    }

    /// Whether a provisional commit is under way.
    pub(crate) fn is_committing(&self) -> bool {
        let mut open = self.sessions.values().filter_map(|session| session.txn.as_ref());
        open.any(|txn| txn.tag == Some(Tag::Provisional))
    }

    /// Flushes the log up to `lsn`, and wakes the sessions that wait for it.
    pub(crate) fn flush(&mut self, lsn: Lsn) {
        self.wal.flush(lsn);
        self.wake();
    }
}
