//! Runs peers' CREATE INDEX CONCURRENTLY, in their order. Rows go on arriving meanwhile.

use std::time::Duration;

use synapse_engine_context::error::Error;
use synapse_engine_context::sql;
use tokio::time::{Instant, sleep};
use tokio_postgres::Client;

use crate::changes::{Changes, is_installed};

const NEXT: &str = "SELECT id, summary, body ->> 'role', body ->> 'settings', body ->> 'text', body ->> 'index' \
    FROM synapse.ddl_jobs WHERE body ? 'index' ORDER BY id LIMIT 1";
/// A worker of a parallel plan would check the role again. A build whose daemon has died must not go on beside its retry.
pub(crate) const SET_UP: &str = "SET lock_timeout = 0; SET session_replication_role = replica; SET client_connection_check_interval = '1s'; \
    SET max_parallel_maintenance_workers = 0; SET max_parallel_workers_per_gather = 0";
/// The shortest pause after an index could not be built.
const RETRY_MIN: Duration = Duration::from_secs(2);

/// A row of `synapse.ddl_jobs`.
struct Job {
    id: i64,
    summary: String,
    role: String,
    settings: String,
    text: String,
    /// The index that it builds, as SQL.
    index: String,
}

impl Changes {
    /// Runs the jobs that wait, and returns when there may be more.
    pub(crate) async fn run_jobs(&self) -> Result<(), Error> {
        let work = &self.shared.schema.work;
        let left = work.borrow().left;
        while let Some(job) = self.next_job().await? {
            let began = Instant::now();
            let client = sql::connect(&self.shared, "job").await?;
            self.notes().job = Some((began, job.summary.clone()));
            let outcome = self.run_job(&client, &job).await;
            self.notes().job = None;
            if let Err(error) = outcome {
                tracing::warn!(%error, statement = job.summary, "a peer's statement has failed here");
                let Job { id, summary, .. } = job;
                let failure = format!(
                    "cannot run `{summary}`: {error}; hint: the server's log has the details, and it is retried automatically; to give it up, as superuser: DELETE FROM synapse.ddl_jobs WHERE id = {id}"
                );
                work.send_modify(|work| work.failure = Some(failure));
                sleep(began.elapsed().max(RETRY_MIN)).await;
                continue;
            }
            self.end_job(job.id).await?;
        }
        work.send_modify(|work| (work.done, work.failure) = (Some(left), None));
        self.shared.wake_applier();
        work.subscribe()
            .wait_for(|work| work.left != left)
            .await
            .map(drop)
            .map_err(|_| Error::Stopping)
    }

    pub(crate) async fn end_job(&self, id: i64) -> Result<(), Error> {
        let (session, key) = (self.session().await?, &self.shared.schema.key[..]);
        session.execute("SELECT synapse.end_job($1, $2)", &[&key, &id]).await?;
        Ok(())
    }

    async fn next_job(&self) -> Result<Option<Job>, Error> {
        let client = self.session().await?;
        if !is_installed(&client).await? {
            return Ok(None);
        }
        let Some(row) = client.query_opt(NEXT, &[]).await? else {
            return Ok(None);
        };
        Ok(Some(Job {
            id: row.try_get(0)?,
            summary: row.try_get(1)?,
            role: row.try_get(2)?,
            settings: row.try_get(3)?,
            text: row.try_get(4)?,
            index: row.try_get(5)?,
        }))
    }

    async fn run_job(&self, client: &Client, job: &Job) -> Result<(), Error> {
        let sql = "SELECT indisvalid, pg_get_indexdef(indexrelid) = regexp_replace($2, ' CONCURRENTLY', '') FROM pg_index WHERE indexrelid = to_regclass($1)";
        let found = client.query_opt(sql, &[&job.index, &job.text]).await?;
        let (valid, same): (bool, bool) = found.map_or((false, false), |row| (row.get(0), row.get(1)));
        if valid && same {
            return Ok(());
        }
        let (key, lend) = (&self.shared.schema.key[..], "SELECT synapse.lend_role($1, $2, $3)");
        client.batch_execute(&format!("{SET_UP}; BEGIN")).await?;
        client.execute(lend, &[&key, &job.role, &true]).await?;
        client
            .execute("SELECT set_config('role', $1, false)", &[&job.role])
            .await?;
        client.execute(lend, &[&key, &job.role, &false]).await?;
        client
            .execute("SELECT synapse.take_settings($1::text::jsonb, false)", &[&job.settings])
            .await?;
        client.batch_execute("COMMIT").await?;
        // A build that fails leaves an invalid index. A valid one of that name is somebody else's.
        let invalid = (!valid).then_some(&job.index);
        let clear = invalid.map_or_else(String::new, |index| {
            format!("DROP INDEX CONCURRENTLY IF EXISTS {index}")
        });
        client.batch_execute(&clear).await?;
        if let Err(error) = client.execute(&job.text, &[]).await {
            client.batch_execute(&clear).await?;
            return Err(error.into());
        }
        Ok(())
    }
}
