//! Detects commits that wait because capture has stalled. The quorum count misses them: it knows only captured commits.

use std::time::Duration;

use synapse_engine_context::shared::Shared;
use synapse_engine_identity::NodeId;
use tokio::time::Instant;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Statement};

use crate::error::Error;
use crate::health::Health;

/// Capture may need so long for an ordinary transaction on a busy machine.
const REPORT_AFTER: Duration = Duration::from_secs(5);

/// The WAL sender, the processes that block it, and how far it has read, if commits wait while WAL after `$2` exists.
const WAITS: &str = "SELECT active_pid, pg_blocking_pids(active_pid), \
    (SELECT (sent_lsn - '0/0')::int8 FROM pg_stat_get_wal_senders() WHERE pid = active_pid) FROM pg_get_replication_slots() \
    WHERE slot_name = $1 AND active_pid IS NOT NULL AND pg_current_wal_flush_lsn() - '0/0' > $2::int8 \
      AND EXISTS (SELECT FROM pg_stat_get_activity(NULL) WHERE wait_event = 'SyncRep')";

/// Commits wait, and capture stays at one position.
#[derive(Debug)]
pub(crate) struct Stall {
    read: i64,
    since: Instant,
    /// How far the WAL sender has read, and the size of the journal. One of them grows during a large transaction.
    work: (Option<i64>, u64),
    worked: Instant,
    sender: i32,
    blockers: Vec<i32>,
}

impl Stall {
    /// The statement for [`Stall::look`].
    pub(crate) async fn prepare(session: &Client) -> Result<Statement, Error> {
        Ok(session.prepare_typed(WAITS, &[Type::TEXT, Type::INT8]).await?)
    }

    /// Checks once, on a session that is not waiting for a lock.
    pub(crate) async fn look(
        shared: &Shared,
        health: &Health,
        session: &Client,
        waits: &Statement,
    ) -> Result<(), Error> {
        let stream = &shared.stream;
        let read = (*stream.captured.borrow()).max(*stream.sent.borrow()).0.cast_signed();
        let slot = shared.server.slot.to_string();
        let found = session.query(waits, &[&slot, &read]).await;
        let journal_bytes = shared.logs.journal.bytes();
        let mut state = health.impairments();
        let before = state.stall.take().filter(|stall| stall.read == read);
        if let Some(row) = found?.first() {
            let work = (row.try_get(2)?, journal_bytes);
            let idle = before
                .as_ref()
                .filter(|stall| stall.work.0 == work.0 && stall.work.1 >= work.1);
            state.stall = Some(Stall {
                read,
                work,
                worked: idle.map_or_else(Instant::now, |stall| stall.worked),
                since: before.map_or_else(Instant::now, |stall| stall.since),
                sender: row.try_get(0)?,
                blockers: row.try_get(1)?,
            });
        }
        Ok(())
    }

    /// Whether nothing has moved for this long. A problem in `status` comes first.
    pub(crate) fn has_outlasted(&self, limit: Duration) -> bool {
        self.worked.elapsed() > limit.max(2 * REPORT_AFTER)
    }

    /// For operators, once it has lasted.
    pub(crate) fn problem(&self, node: NodeId) -> Option<String> {
        let (waited, sender) = (self.since.elapsed(), self.sender);
        let hint = match self.blockers.first() {
            Some(pid) => format!("process {pid} holds a lock that it needs: end that transaction"),
            None => format!(
                "it reads a large transaction, or the WAL sender (process {sender}) hangs; `synapsectl node drain {node}` sends the writes to another node"
            ),
        };
        (waited > REPORT_AFTER).then(|| {
            format!(
                "commits have waited for capture for {} s; hint: {hint}",
                waited.as_secs()
            )
        })
    }
}
