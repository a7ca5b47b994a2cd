//! Transactions that a new snapshot would not see: they are running, or they have committed and are not visible yet.

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_replication::InProgress;
use synapse_wal_retry::{Schedule, poll};
use synapse_wal_types::Xid;
use tokio_postgres::{Client, Row, Statement};

use crate::error::{Error, Result};
use crate::transaction::Transaction;

/// A commit becomes visible within microseconds, unless it waits for a synchronous standby.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long to wait at most: as long as an application may block a row by its lock.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Lists every xid that the statement's snapshot does not see, and whether it has a commit timestamp. The server sets
/// that after it has written the commit record and before the transaction is visible (`RecordTransactionCommit` in
/// `xact.c`). A snapshot lists the running transactions below its xmax. Those above it that began before this
/// transaction are running too.
pub(crate) const IN_PROGRESS_SQL: &str = "WITH now AS MATERIALIZED (SELECT pg_current_snapshot() AS s), \
     own AS MATERIALIZED (SELECT pg_current_xact_id()::text::bigint AS xid) \
     SELECT x::text, pg_xact_commit_timestamp(x::xid) IS NOT NULL FROM ( \
     SELECT pg_snapshot_xip(s) FROM now UNION ALL \
     SELECT g::text::xid8 FROM now, own, generate_series(pg_snapshot_xmax(s)::text::bigint, own.xid - 1) AS g) AS t(x)";

/// Lists the transactions in progress on the server, from an ordinary session.
pub async fn in_progress(client: &Client) -> Result<Vec<InProgress>> {
    let rows = client.query_typed(IN_PROGRESS_SQL, &[]).await;
    read(&rows.map_err(Error::doing("look for late transactions"))?)
}

/// As [`in_progress`], with the prepared statement.
pub(crate) async fn ask(client: Arc<Client>, statement: Statement) -> Result<Vec<InProgress>> {
    let rows = client.query(&statement, &[]).await;
    read(&rows.map_err(Error::doing("look for late transactions"))?)
}

/// Waits until the transactions `late` are visible to later statements. Returns false if that takes too long.
pub async fn await_visible(client: &Client, late: &[Xid]) -> Result<bool> {
    if late.is_empty() {
        return Ok(true);
    }
    let schedule = Schedule::every(POLL_INTERVAL).within(VISIBLE_TIMEOUT);
    let are_visible = || async { Ok(!in_progress(client).await?.iter().any(|t| late.contains(&t.xid))) };
    poll("commits to become visible", schedule, are_visible).await
}

fn read(rows: &[Row]) -> Result<Vec<InProgress>> {
    let doing = Error::doing("look for late transactions");
    let one = |row: &Row| {
        let text: String = row.try_get(0).map_err(doing)?;
        let full: u64 = text.parse().expect("an xid8 is a number");
        Ok(InProgress {
            // The stream and the row headers have only the lower half.
            xid: Xid(u32::try_from(full & 0xFFFF_FFFF).expect("the mask leaves 32 bits")),
            committed: row.try_get(1).map_err(doing)?,
        })
    };
    rows.iter().map(one).collect()
}

impl Transaction<'_> {
    /// Returns the transactions that were in progress before rows were locked for the first time. Later calls return
    /// none, because the caller has waited for them.
    pub fn take_in_progress(&mut self) -> Vec<InProgress> {
        self.in_progress.replace(Vec::new()).unwrap_or_default()
    }

    /// As [`await_visible`], in this transaction.
    pub async fn await_visible(&mut self, late: &[Xid]) -> Result<bool> {
        let client = self.enter().await?;
        let visible = await_visible(&client, late).await?;
        self.leave();
        Ok(visible)
    }
}
