//! A switchover lets a running migration end. Migration tools hold an advisory lock, which cannot move with their session.
//!
//! Writes go on meanwhile, because some tools hold the lock on one connection and work on another.

use std::time::Duration;

use synapse_engine_failover::handover::Move;
use synapse_engine_local::error::Error;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::types::Type;

use crate::Writer;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Those among `$1` whose session, or the schema, has been at work in the last five seconds. A leader's lock is held for good.
const BUSY_LOCKS: &str = "SELECT ARRAY(SELECT lock FROM pg_locks l JOIN pg_stat_activity a USING (pid), \
        concat_ws(' ', pid, classid, objid) lock \
    WHERE locktype = 'advisory' AND granted AND mode = 'ExclusiveLock' AND datname = current_database() \
      AND application_name NOT LIKE 'synapsed %' AND coalesce(lock = ANY ($1), true) \
      AND (state = 'active' OR (SELECT synapse.is_open(claim) FROM synapse.ddl_state) \
           OR greatest(state_change, (SELECT pg_xact_commit_timestamp(xmin) FROM synapse.ddl_count)) > now() - interval '5 s'))";

impl Writer {
    /// Returns the move with the time that is left for open transactions.
    pub(crate) async fn await_migrations(&self, wanted: Move) -> Move {
        if wanted.force || wanted.to == Some(self.shared.me.node) {
            return wanted;
        }
        let began = Instant::now();
        if let Ok(Err(error)) = timeout(wanted.patience, self.until_unlocked()).await {
            tracing::warn!(%error, "cannot look for running migrations");
        }
        let waited = Duration::from_secs(began.elapsed().as_secs());
        let patience = wanted.patience.saturating_sub(waited);
        Move {
            patience: patience.max(wanted.patience.min(Move::AWAY.patience)),
            ..wanted
        }
    }

    /// Locks that are taken later do not count: workers of a queue take new ones all the time.
    async fn until_unlocked(&self) -> Result<(), Error> {
        let (session, mut held) = (self.session().await?, None::<Vec<String>>);
        loop {
            let row = session
                .query_typed_one(BUSY_LOCKS, &[(&held, Type::TEXT_ARRAY)])
                .await?;
            let still: Vec<String> = row.try_get(0)?;
            if still.is_empty() {
                return Ok(());
            }
            if held.replace(still).is_none() {
                tracing::info!("the switchover waits for sessions that hold advisory locks");
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
