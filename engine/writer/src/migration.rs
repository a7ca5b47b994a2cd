//! A switchover lets a running migration end. Migration tools hold an advisory lock, which cannot move with their session.
//!
//! Writes go on meanwhile, because some tools hold the lock on one connection and work on another. The successor then ends
//! its own runs of `CREATE INDEX CONCURRENTLY` and `REFRESH`.

use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use synapse_engine_failover::handover::Move;
use synapse_engine_identity::{NodeId, Origin, VersionVector};
use synapse_wal_retry::poll;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::host::FailoverHost;
use crate::local::Local;
use crate::messages::PeerRequest;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The locks among `$1` whose session, or the schema, has been at work in the last five seconds. A leader's lock is held for good.
const BUSY_LOCKS: &str = "SELECT ARRAY(SELECT lock FROM pg_locks l JOIN pg_stat_activity a USING (pid), \
        concat_ws(' ', pid, classid, objid, relation) lock \
    WHERE (locktype = 'advisory' AND mode = 'ExclusiveLock' \
           OR mode IN ('ExclusiveLock', 'AccessExclusiveLock') AND (SELECT relkind = 'm' FROM pg_class WHERE oid = relation) \
           OR (pid, relation) IN (SELECT pid, relid FROM pg_stat_progress_create_index)) \
      AND granted AND datname = current_database() \
      AND application_name NOT LIKE 'synapsed %' AND coalesce(lock = ANY ($1), true) \
      AND (state = 'active' OR (SELECT synapse.is_open(claim) FROM synapse.ddl_state) \
           OR greatest(state_change, (SELECT pg_xact_commit_timestamp(xmin) FROM synapse.ddl_count)) > now() - interval '5 s'))";
/// The handover itself deals with a node that is slower than this.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const JOB: &str = "SELECT summary, body ? 'index' FROM synapse.ddl_jobs ORDER BY 2 DESC, id LIMIT 1";

/// A peer's statement that a node has yet to run.
#[derive(Serialize, Deserialize)]
pub(crate) struct Job {
    summary: String,
    is_index: bool,
}

/// Returns the move with the time that is left for open transactions.
pub(crate) async fn until_ended(host: &FailoverHost, wanted: Move) -> Result<Move, Error> {
    if wanted.force || wanted.to == Some(host.local.shared.me.node) {
        return Ok(wanted);
    }
    let began = Instant::now();
    if let Ok(Err(error)) = timeout(wanted.patience, until_unlocked(&host.local)).await {
        tracing::warn!(%error, "cannot look for running migrations");
    }
    while let Some((node, Job { summary, is_index })) = job_of_successor(host, wanted.to).await {
        match (began.elapsed() < wanted.patience, is_index) {
            (true, _) => sleep(POLL_INTERVAL).await,
            // Some applications refresh all the time.
            (false, false) => break,
            (false, true) => return Err(Error::BuildsIndex { node, summary }),
        }
    }
    let waited = Duration::from_secs(began.elapsed().as_secs());
    let patience = wanted.patience.saturating_sub(waited);
    Ok(Move {
        patience: patience.max(wanted.patience.min(Move::AWAY.patience)),
        ..wanted
    })
}

async fn job_of_successor(host: &FailoverHost, to: Option<NodeId>) -> Option<(NodeId, Job)> {
    let request = &PeerRequest::Job(timeout(ANSWER_TIMEOUT, host.positions.committed()).await.ok()?.ok()?);
    let ask = |peer: Origin| async move {
        let job: Option<Job> = host.ask(peer, request, 2 * ANSWER_TIMEOUT).await.ok()?;
        Some((peer.node, job?))
    };
    let mut successors = Vec::from_iter(host.local.shared.members().origins());
    successors.retain(|peer| *peer != host.local.shared.me && to.is_none_or(|to| to == peer.node));
    join_all(successors.into_iter().map(ask))
        .await
        .into_iter()
        .flatten()
        .next()
}

pub(crate) async fn job(host: &FailoverHost, after: &VersionVector) -> Result<Option<Job>, Error> {
    host.positions.has_applied(after, ANSWER_TIMEOUT).await;
    let Some(row) = host.local.rows(JOB, &[]).await?.pop() else {
        return Ok(None);
    };
    Ok(Some(Job {
        summary: row.try_get(0)?,
        is_index: row.try_get(1)?,
    }))
}

/// A new writer's rows are later than the last writer's `REFRESH`, just as the applier's are.
pub(crate) async fn until_views_have_snapshots(local: &Local) {
    let have_snapshots = || async { !local.shared.schema.holds_rows_back() };
    poll("the snapshots of refreshed views", POLL_INTERVAL, have_snapshots).await;
}

/// Locks that are taken later do not count: workers of a queue take new ones all the time.
async fn until_unlocked(local: &Local) -> Result<(), Error> {
    let (session, mut held) = (local.session().await?, None::<Vec<String>>);
    loop {
        let row = session
            .query_typed_one(BUSY_LOCKS, &[(&held, Type::TEXT_ARRAY)])
            .await?;
        let still: Vec<String> = row.try_get(0)?;
        if still.is_empty() {
            return Ok(());
        }
        if held.replace(still).is_none() {
            tracing::info!(
                "the switchover waits for sessions that hold advisory locks, build an index or refresh a view"
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}
