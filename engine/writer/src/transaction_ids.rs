//! The law **stored transaction ids never go back**. Outboxes and event stores read in the order of those ids.
//!
//! Each server counts its own, and a peer applies many transactions in one. So the writer reserves ids in the metadata log,
//! and the other nodes use theirs up to that bound. No function sets the next id.

use std::sync::Mutex;
use std::time::Duration;

use synapse_engine_context::idle::next_tick;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_context::sql;
use synapse_engine_context::writers::Writers;
use synapse_wal_retry::Failures;
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::local::Local;

const STORES_IDS: &str = include_str!("../sql/stores_ids.sql");
const NEXT: &str = "SELECT pg_snapshot_xmax(pg_current_snapshot())::text::int8";
/// The writer reserves so many ahead, and again when half of them are used. A peer uses them up in about a second.
const RESERVED: i64 = 100_000;
/// A new writer pauses the writes for at most so many.
const TAKEOVER_MAX: i64 = 10 * RESERVED;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often the catalogue of a busy writer is searched.
const SEARCH_INTERVAL: Duration = Duration::from_secs(10);

/// This node's part in that.
#[derive(Debug, Default)]
pub(crate) struct TransactionIds {
    /// The next id of the server, when it was last below the bound.
    behind_at: Mutex<Option<i64>>,
}

impl TransactionIds {
    /// Why this node should not become the writer yet.
    pub(crate) fn lag(&self, local: &Local) -> Option<String> {
        let behind_at = *self.behind_at.lock().expect(UNPOISONED);
        let missing = bound(local)? - behind_at?;
        (missing > TAKEOVER_MAX).then(|| {
            format!(
                "the database stores transaction ids, and its server has {missing} to use up before it is past the writer's; \
                 hint: wait, or if nothing depends on their order: ALTER DATABASE {} SET synapse.transaction_ids = 'local'",
                local.shared.config.postgres.dsn.database()
            )
        })
    }

    pub(crate) async fn run(&self, local: &Local) {
        let mut failures = Failures::to("keep transaction ids ascending").if_lasting();
        let (mut seen, mut searched) = (None, None::<(Instant, _)>);
        loop {
            let (captured, writes) = (*local.shared.stream.captured.borrow(), local.gates.writer().is_some());
            let now = Some((writes.then_some(captured), bound(local)));
            let is_due = |(at, position): (Instant, _)| at.elapsed() > SEARCH_INTERVAL && position != captured;
            if writes && searched.is_none_or(is_due) {
                searched = failures.note(search(local).await).map(|()| (Instant::now(), captured));
            } else if writes && now != seen {
                seen = failures.note(reserve(local, bound(local)).await).and(now);
            } else if now != seen {
                let began = Instant::now();
                match failures.note(self.use_up(local, RESERVED).await) {
                    Some(true) => seen = now,
                    // The applier needs the other half of the time.
                    Some(false) => sleep(began.elapsed()).await,
                    None => {}
                }
            }
            next_tick(POLL_INTERVAL).await;
        }
    }

    /// Before this node takes writes. One that is far behind was the last choice, and does not keep them waiting.
    pub(crate) async fn take_over(&self, local: &Local) -> Result<(), Error> {
        if !self.use_up(local, TAKEOVER_MAX).await? {
            tracing::warn!(
                "the database stores transaction ids, and those of this new writer are lower than the last one's"
            );
        }
        *self.behind_at.lock().expect(UNPOISONED) = None;
        Ok(())
    }

    /// Uses at most so many ids. Returns whether the server has reached the bound.
    async fn use_up(&self, local: &Local, at_most: i64) -> Result<bool, Error> {
        let Some(bound) = bound(local) else { return Ok(true) };
        let next: i64 = local.value(NEXT).await?;
        *self.behind_at.lock().expect(UNPOISONED) = (next < bound).then_some(next);
        let until = bound.min(next + at_most);
        if next < until {
            // A rollback waits for no disk, and capture passes it.
            let sql = format!("DO 'BEGIN WHILE txid_current() < {until} LOOP ROLLBACK; END LOOP; END'");
            let session = sql::connect(&local.shared, "transaction ids").await?;
            session.batch_execute("SET statement_timeout = 0").await?;
            session.batch_execute(&sql).await?;
        }
        Ok(until == bound)
    }
}

/// Runs on the writer. It begins to reserve ids if the database stores any, and otherwise ends that.
pub(crate) async fn search(local: &Local) -> Result<(), Error> {
    if local.shared.config.writers == Writers::Many || !local.has_peers() {
        return Ok(());
    }
    // A new session has the database's present settings.
    let session = sql::connect(&local.shared, "transaction ids").await?;
    let stores: bool = session.query_typed_one(STORES_IDS, &[]).await?.try_get(0)?;
    match bound(local) {
        bound if stores => reserve(local, bound.or(Some(0))).await,
        Some(_) => Ok(local.membership.put(&name(local), None).await?),
        None => Ok(()),
    }
}

async fn reserve(local: &Local, bound: Option<i64>) -> Result<(), Error> {
    let Some(bound) = bound else { return Ok(()) };
    let next: i64 = local.value(NEXT).await?;
    if bound - next < RESERVED / 2 {
        let bound = (next + RESERVED).to_string();
        local.membership.put(&name(local), Some(&bound)).await?;
    }
    Ok(())
}

/// No writer has given an id from here on.
fn bound(local: &Local) -> Option<i64> {
    local.membership.state()?.setting(&name(local))?.parse().ok()
}

fn name(local: &Local) -> String {
    format!("transaction-ids/{}", local.shared.cell())
}
