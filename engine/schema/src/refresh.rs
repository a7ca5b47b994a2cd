//! Runs peers' REFRESH MATERIALIZED VIEW. The applier waits for the snapshot, and not for the statement.

use std::time::Duration;

use synapse_engine_context::error::Error;
use synapse_engine_context::schema::Refresh;
use synapse_engine_context::sql;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::changes::{Changes, PAUSE, is_installed};
use crate::jobs::SET_UP;

/// Of a REFRESH that waits several times only the last one runs.
const JOBS: &str = "SELECT array_agg(id ORDER BY id), summary, (array_agg(body::text ORDER BY id DESC))[1] \
    FROM synapse.ddl_jobs WHERE NOT body ? 'index' GROUP BY summary, body - 'contents' ORDER BY max(id)";
/// An index of the view comes first: `CONCURRENTLY` may need it, and the two would deadlock. Version 0.1.0 does not name the view.
const AWAITS_INDEX: &str = "SELECT FROM synapse.ddl_jobs i, synapse.ddl_jobs r WHERE i.body ? 'index' AND NOT r.body ? 'index' \
    AND i.id < r.id AND strpos(i.body ->> 'text', ' ON ' || (r.body ->> 'view') || ' ') IS DISTINCT FROM 0 LIMIT 1";
/// A database that version 0.1.0 has set up lacks `refresh.sql`.
const IS_CURRENT: &str = "SELECT WHERE to_regclass('synapse.stale_views') IS NOT NULL";
const NOTE_FAILED: &str = "INSERT INTO synapse.stale_views SELECT view, 'failed' FROM to_regclass($1::jsonb ->> 'view') AS view \
    WHERE view IS NOT NULL ON CONFLICT (view) DO UPDATE SET why = 'failed'";
/// A late refresh that has given the same rows has no entry.
const NOTE_LATE: &str = "UPDATE synapse.stale_views SET why = 'late' WHERE view = to_regclass($1::jsonb ->> 'view')";
const STALE: &str =
    "SELECT view::text, why, synapse.is_writer() FROM synapse.stale_views JOIN pg_class c ON c.oid = view ORDER BY 1";
/// A refresh on this node ends a warning, and does not tell the daemon.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The last of the rows of `synapse.ddl_jobs` that have one statement.
struct Job {
    /// Of all these rows.
    ids: Vec<i64>,
    summary: String,
    body: String,
}

impl Changes {
    /// Runs the refreshes that wait, and returns when there may be more.
    pub(crate) async fn run_refreshes(&self) -> Result<(), Error> {
        let (work, session) = (&self.shared.schema.work, self.session().await?);
        let left = work.borrow().left;
        let is_current = !session.query_typed(IS_CURRENT, &[]).await?.is_empty();
        // The applier's commit is visible a moment before it says so.
        let is_wanted = work.borrow().refresh != Refresh::Idle;
        if is_wanted && is_installed(&session).await? && !jobs(&session).await?.is_empty() {
            if !session.query_typed(AWAITS_INDEX, &[]).await?.is_empty() {
                sleep(PAUSE).await;
                return Ok(());
            }
            let done = self.refresh_all(is_current).await;
            self.notes().refresh = None;
            return done.inspect_err(|_| work.send_modify(|work| work.refresh = Refresh::Overtaken));
        }
        let has_stale_views = is_current && self.look_at_views(&session).await?;
        drop(session);
        work.send_if_modified(|work| {
            work.left == left && std::mem::replace(&mut work.refresh, Refresh::Idle) != Refresh::Idle
        });
        self.shared.wake_applier();
        let mut changes = work.subscribe();
        let patience = if has_stale_views { POLL_INTERVAL } else { Duration::MAX };
        match timeout(patience, changes.wait_for(|work| work.refresh != Refresh::Idle)).await {
            Ok(Err(_)) => Err(Error::Stopping),
            Ok(Ok(_)) | Err(_) => Ok(()),
        }
    }

    /// All run in one transaction. So each sees the views before it, and no later rows.
    async fn refresh_all(&self, is_current: bool) -> Result<(), Error> {
        let (client, key) = (sql::connect(&self.shared, "job").await?, &self.shared.schema.key[..]);
        client.batch_execute(SET_UP).await?;
        client.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
        let (jobs, mut is_exact) = (jobs(&client).await?, false);
        if is_current {
            client.batch_execute("SELECT synapse.begin_refreshes()").await?;
        }
        self.shared.schema.work.send_modify(|work| {
            is_exact = matches!(work.refresh, Refresh::Due(_));
            if is_exact {
                work.refresh = Refresh::Running;
            }
        });
        self.shared.wake_applier();
        for job in &jobs {
            self.notes().refresh = Some((Instant::now(), job.summary.clone()));
            client.batch_execute("SAVEPOINT job").await?;
            let arguments = [(&key as _, Type::BYTEA), (&job.body as _, Type::TEXT)];
            let replay = "SELECT synapse.replay($1, 'refresh', NULL, $2::jsonb)";
            // A view holds no data of its own, and may have been dropped since. So a failure is not retried.
            let failure = client.query_typed(replay, &arguments).await.err();
            if let Some(error) = &failure {
                tracing::warn!(%error, statement = job.summary, "a peer's statement has failed here");
                client.batch_execute("ROLLBACK TO job").await?;
            } else if !is_exact {
                tracing::warn!(
                    statement = job.summary,
                    "a peer's statement may have seen later rows here"
                );
            }
            if is_current && (failure.is_some() || !is_exact) {
                let note = if failure.is_some() { NOTE_FAILED } else { NOTE_LATE };
                client.query_typed(note, &[(&job.body, Type::TEXT)]).await?;
            }
        }
        client.batch_execute("COMMIT").await?;
        if is_current {
            self.look_at_views(&client).await?;
        }
        for id in jobs.into_iter().flat_map(|job| job.ids) {
            self.end_job(id).await?;
        }
        Ok(())
    }

    /// Notes the warnings. Returns whether any view may differ from a peer's.
    async fn look_at_views(&self, client: &Client) -> Result<bool, Error> {
        let (rows, mut warnings) = (client.query_typed(STALE, &[]).await?, Vec::new());
        for row in &rows {
            warnings.extend(warning(row.try_get(0)?, row.try_get(1)?, row.try_get(2)?));
        }
        self.notes().stale = warnings;
        Ok(!rows.is_empty())
    }
}

async fn jobs(client: &Client) -> Result<Vec<Job>, Error> {
    let job = |row: &tokio_postgres::Row| {
        Ok(Job {
            ids: row.try_get(0)?,
            summary: row.try_get(1)?,
            body: row.try_get(2)?,
        })
    };
    client.query_typed(JOBS, &[]).await?.iter().map(job).collect()
}

/// Under load a view differs after nearly each refresh. That matters to applications when this node becomes their writer,
/// and only then does another refresh end it.
fn warning(view: &str, why: &str, is_writer: bool) -> Option<String> {
    let (what, hint) = match why {
        "failed" => ("has failed here, so the view is stale", "the log says why; "),
        "late" => ("ran late here, so the view may show later rows than on that peer", ""),
        _ if !is_writer => return None,
        "differs" => ("gave other rows here, so the view has changed with the writer", ""),
        _ => ("was not compared, so the view may have changed with the writer", ""),
    };
    Some(format!(
        "a peer's refresh of {view} {what}; hint: {hint}run REFRESH MATERIALIZED VIEW {view} again"
    ))
}
