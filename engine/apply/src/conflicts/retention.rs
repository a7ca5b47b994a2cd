//! Deletes conflicts from the log that are too old or too many.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_wal_retry::{Failures, Schedule};
use tokio_postgres::Client;
use tokio_postgres::types::{ToSql, Type};

/// How often the log is checked. A check looks at both ends of an index.
const PERIOD: Duration = Duration::from_secs(10);
/// Rows that one statement deletes. It takes milliseconds, so that nothing waits for it.
const DELETED_AT_ONCE: i64 = 1_000;

/// Deletes the first rows of the log, as far as they are older than `$1` seconds. Ids grow with time.
const DELETE_OLD: &str = "DELETE FROM synapse.conflict_log WHERE id IN ( \
     SELECT id FROM (SELECT id, resolved_at FROM synapse.conflict_log ORDER BY id LIMIT $2) AS first \
     WHERE resolved_at < now() - $1::float8 * interval '1 second')";
/// An upper bound of the number of rows: each id is given once, and not all rows stay.
const AT_MOST: &str = "SELECT coalesce(max(id) - min(id) + 1, 0) FROM synapse.conflict_log";
/// The latest of the rows that are too many.
const TOO_MANY_UP_TO: &str = "SELECT id FROM synapse.conflict_log ORDER BY id DESC OFFSET $1 LIMIT 1";
/// Deletes the first rows of the log, up to an id.
const DELETE_UP_TO: &str = "DELETE FROM synapse.conflict_log WHERE id IN ( \
     SELECT id FROM synapse.conflict_log WHERE id <= $1 ORDER BY id LIMIT $2)";

/// Deletes what is not to be kept, until the daemon stops.
///
/// # Errors
/// None: what cannot be deleted now is tried again.
pub fn run(shared: Arc<Shared>) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let mut client = None;
        let mut failures =
            Failures::to("delete expired rows from synapse.conflict_log, which grows until this succeeds");
        let mut schedule = Schedule::every(PERIOD).until(&shared.shutdown);
        while schedule.wait().await {
            // Shutdown does not wait for a statement: what it would have deleted is deleted after the next start.
            let round = shared.shutdown.run_until_cancelled(round(&shared, &mut client)).await;
            if let Some(rows @ 1..) = round.and_then(|round| failures.note(round)) {
                tracing::debug!(rows, "deleted from synapse.conflict_log");
            }
        }
        Ok(())
    })
}

/// Returns the number of deleted rows. After a failure the next round connects again.
async fn round(shared: &Shared, client: &mut Option<Client>) -> Result<u64, Error> {
    let connected = match client.take().filter(|client| !client.is_closed()) {
        Some(connected) => connected,
        None => sql::connect(shared, "conflict log").await?,
    };
    let config = &shared.config.conflicts;
    let rows_max = i64::try_from(config.keep_rows).unwrap_or(i64::MAX);
    let old = delete(&connected, DELETE_OLD, (&config.keep_for.as_secs_f64(), Type::FLOAT8)).await?;
    let too_many = delete_beyond(&connected, rows_max).await?;
    *client = Some(connected);
    Ok(old + too_many)
}

/// Repeats a statement until it finds no more to delete. `bound` says up to where it deletes.
async fn delete(client: &Client, sql: &str, bound: (&(dyn ToSql + Sync), Type)) -> Result<u64, Error> {
    let parameters = [bound, (&DELETED_AT_ONCE, Type::INT8)];
    let mut deleted = 0;
    loop {
        let rows = client.execute_typed(sql, &parameters).await?;
        deleted += rows;
        if rows < DELETED_AT_ONCE.unsigned_abs() {
            return Ok(deleted);
        }
    }
}

async fn delete_beyond(client: &Client, rows_max: i64) -> Result<u64, Error> {
    let at_most: i64 = client.query_one(AT_MOST, &[]).await?.try_get(0)?;
    if at_most <= rows_max {
        return Ok(0);
    }
    let Some(row) = client.query_opt(TOO_MANY_UP_TO, &[&rows_max]).await? else {
        return Ok(0);
    };
    let last: i64 = row.try_get(0)?;
    delete(client, DELETE_UP_TO, (&last, Type::INT8)).await
}
