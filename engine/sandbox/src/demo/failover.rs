//! The second half of the demo: a load through one address, while the writer is killed.

use std::time::Duration;

use serde::Serialize;
use synapse_wal_retry::Schedule;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::load::Pgbench;
use super::{Options, verdict};
use crate::error::{Error, Result};
use crate::query::{connect, run_sql, statement_error};
use crate::record::{NodeRecord, Record};
use crate::{Narrator, Sandbox, What, http};

const WRITER_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What the loss of the writer did.
#[derive(Debug, Clone, PartialEq, Serialize, derive_more::Display)]
#[display(
    "failover: {killed} killed, {successor} wrote after {seconds:.1} s; {acknowledged} acknowledged, {found} found, {failed} failed"
)]
pub struct Failover {
    /// The writer that was killed.
    pub killed: String,
    /// The next one.
    pub successor: String,
    /// From the kill until that node took transactions.
    pub seconds: f64,
    /// Transactions that pgbench was told were committed.
    pub acknowledged: u64,
    /// Transactions that the database has.
    pub found: u64,
    /// Transactions that failed in pgbench.
    pub failed: u64,
    /// The one address.
    pub dsn: String,
}

/// `None` if the nodes that are left would be no majority.
pub(super) async fn run(
    options: &Options,
    record: &Record,
    pgbench: &Pgbench,
    narrate: Narrator<'_>,
) -> Result<Option<Failover>> {
    let [first, second, _, ..] = &record.nodes[..] else {
        return Ok(None);
    };
    let killed = writer(first).await?;
    let entry = if first.name == killed { second } else { first };
    let (before, half) = (history(record, entry).await?, (options.duration.as_secs() / 4).max(3));
    narrate(&format!(
        "running pgbench through the endpoint of {}; {killed} is the writer",
        entry.name
    ));
    let fault = async {
        // The middle of the load.
        sleep(Duration::from_secs(half)).await;
        let (mut sandbox, began) = (Sandbox::open(&options.dir)?, Instant::now());
        sandbox.kill(&killed, What::Both, narrate).await?;
        let (successor, took) = (writer(entry).await?, began.elapsed());
        narrate(&format!("{successor} is the writer"));
        sandbox
            .start(&killed, What::Both, narrate)
            .await
            .map(|()| (successor, took))
    };
    let load = pgbench.run_on(record, entry.endpoint_ports()[0], 2 * half, watch::Sender::default());
    let (load, (successor, took)) = tokio::try_join!(load, fault)?;
    verdict::wait(&options.synapsectl, record, narrate).await?;
    Ok(Some(Failover {
        killed,
        successor,
        seconds: took.as_secs_f64(),
        acknowledged: load.transactions,
        found: history(record, entry).await?.saturating_sub(before),
        failed: load.failed,
        dsn: record.endpoint_dsn(),
    }))
}

/// What a node that is not the writer says to a write on its own port.
pub(super) async fn refusal(record: &Record, peer: &NodeRecord) -> Result<String> {
    match run_sql(peer, &record.database, "DELETE FROM pgbench_history WHERE false").await {
        Err(Error::Statement { message, sqlstate, .. }) if sqlstate == "25006" => Ok(message),
        Err(error) => Err(error),
        Ok(_) => Err(Error::BadAnswer {
            who: format!("PostgreSQL of {}", peer.name),
            problem: "it takes writes, and is not the writer".to_owned(),
        }),
    }
}

/// Waits until a node takes transactions.
async fn writer(asked: &NodeRecord) -> Result<String> {
    let mut schedule = Schedule::every(POLL_INTERVAL).within(WRITER_TIMEOUT);
    loop {
        let body = http::get(format!("{}/v1/writer", asked.api)).await?.body;
        let answer: serde_json::Value = serde_json::from_str(&body).unwrap_or_default();
        let writer = answer["writer"]["node"].as_str();
        if let Some(node) = writer.filter(|node| answer["nodes"][*node]["writes"] == true) {
            return Ok(node.to_owned());
        } else if !schedule.wait().await {
            return Err(Error::BadAnswer {
                who: format!("synapsed of {}", asked.name),
                problem: format!("no writer: {body}"),
            });
        }
    }
}

/// Each transaction of pgbench leaves one row.
async fn history(record: &Record, node: &NodeRecord) -> Result<u64> {
    let row = connect(node, &record.database)
        .await?
        .query_one("SELECT count(*) FROM pgbench_history", &[])
        .await;
    row.and_then(|row| row.try_get(0))
        .map(i64::unsigned_abs)
        .map_err(|error| statement_error(&node.name, error))
}
