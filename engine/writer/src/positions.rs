//! What this node holds and has applied, and how it gets more.

use std::time::Duration;

use synapse_engine_failover::{DISK_TIMEOUT, Journal, POLL_TIMEOUT};
use synapse_engine_identity::{NodeId, Origin, VersionVector};
use synapse_engine_journal::{EncodedBlock, Log};
use synapse_engine_links::peer_rpc;
use synapse_engine_local::captured;
use synapse_engine_local::error::Error;
use synapse_engine_local::messages::{Answer, Request};
use synapse_engine_local::stream::lock;
use synapse_wal_types::Lsn;
use tokio::time::timeout;

use crate::Writer;

/// A link that still ships brings a block within this time. Fetching it as well would only disturb.
const SHIPPING: Duration = Duration::from_millis(30);

impl Writer {
    /// What a query here sees. `None` while capture starts again.
    pub(crate) fn known_applied(&self) -> Option<VersionVector> {
        self.shared.stream.kernel().map(|kernel| lock(&kernel).applied())
    }

    /// All that has committed here by now.
    pub(crate) async fn committed(&self) -> Result<VersionVector, Error> {
        let session = self.session().await?;
        let rows = session
            .query_typed("SELECT (pg_current_wal_insert_lsn() - '0/0')::int8", &[])
            .await?;
        let end = rows.first().map_or(Ok(i64::MAX), |row| row.try_get(0))?;
        if *self.shared.stream.captured.borrow() < Lsn(end.cast_unsigned()) {
            captured::last(&self.shared, &session).await?;
        }
        let applied = self
            .known_applied()
            .ok_or_else(|| Error::TryAgain("capture starts again".to_owned()))?;
        Ok(self.without_past(applied.iter()))
    }

    /// A removed node counts until it is past: clients may have been told of its commits.
    pub(crate) fn without_past(&self, positions: impl Iterator<Item = (Origin, Lsn)>) -> VersionVector {
        let members = self.shared.members();
        positions
            .filter(|(origin, _)| members.contains(*origin) || members.removed().any(|it| it == *origin))
            .collect()
    }

    pub(crate) async fn has_applied(&self, wanted: &VersionVector, limit: Duration) -> bool {
        timeout(limit, self.until_applied(wanted)).await.is_ok()
    }

    /// Waits for something that only the applier brings about.
    pub(crate) async fn until_applier(&self, is_done: impl Fn() -> bool) {
        let mut moved = self.shared.applier_wakeup.subscribe();
        while !is_done() && moved.changed().await.is_ok() {}
    }

    /// Waits a moment for a log to reach `until`. Returns how far it is durable.
    pub(crate) async fn sync_log(&self, origin: Origin, until: Lsn) -> Result<Lsn, Error> {
        let logs = &self.shared.logs;
        let (log, mut grown) = (logs.journal.log(origin)?, logs.growth.of(origin));
        let arrived = timeout(POLL_TIMEOUT, async {
            while log.end() < until && grown.changed().await.is_ok() {}
        })
        .await;
        let _syncing = self.syncing.lock().await;
        if arrived.is_err() || log.durable() >= until {
            return Ok(log.durable());
        }
        // The syncer tells the other tasks in its next round. They would delay the answer.
        let sync = if self.is_synchronous() {
            Log::sync_often
        } else {
            Log::sync
        };
        Ok(tokio::task::block_in_place(|| sync(&log))?)
    }

    /// Brings into the journal what `from` holds.
    pub(crate) async fn catch_up(&self, from: NodeId, wanted: &VersionVector) -> Result<(), Error> {
        // Its copy says where its logs begin.
        if !self.shared.joining.follows() {
            let me = self.shared.me.node;
            return Err(Error::TryAgain(format!("{me} waits for its first copy")));
        }
        for (origin, until) in wanted
            .iter()
            .filter(|(origin, _)| *origin != self.shared.me && origin.node != from)
        {
            let fetched = timeout(DISK_TIMEOUT, self.fetch_blocks(from, origin, until)).await;
            fetched
                .map_err(|_| Error::TryAgain(format!("it fetches transactions of {} from {from}", origin.node)))??;
        }
        Ok(())
    }

    async fn fetch_blocks(&self, from: NodeId, origin: Origin, until: Lsn) -> Result<(), Error> {
        let (log, mut grown) = (
            self.shared.logs.journal.log(origin)?,
            self.shared.logs.growth.of(origin),
        );
        let failed = |error: synapse_engine_local::error::AskError| Error::TryAgain(error.to_string());
        while log.end() < until {
            if timeout(SHIPPING, grown.changed()).await.is_ok() {
                continue;
            }
            let mut asked = peer_rpc::ask(
                &self.shared,
                from,
                Request::Blocks {
                    origin,
                    after: log.end(),
                    until,
                },
            )
            .await
            .map_err(failed)?;
            while let Some(part) = asked.next().await.map_err(failed)? {
                if matches!(part, Answer::Held { begin, .. } if begin > log.end()) {
                    return Err(Error::TryAgain(format!(
                        "{from} no longer has all that is missing of {origin}"
                    )));
                }
                if let Answer::Block(bytes) = part {
                    log.append(&EncodedBlock::from_bytes(bytes)?)?;
                    self.shared.logs.log_appended(origin);
                }
            }
        }
        Ok(())
    }
}
