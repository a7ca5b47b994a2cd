//! What this node holds and has applied, and how it gets more.

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_context::captured;
use synapse_engine_context::messages::{Answer, Request};
use synapse_engine_context::stream::lock;
use synapse_engine_failover::{DISK_TIMEOUT, POLL_TIMEOUT};
use synapse_engine_identity::{NodeId, Origin, VersionVector};
use synapse_engine_journal::{EncodedBlock, Log};
use synapse_engine_links::peer_rpc;
use synapse_wal_types::Lsn;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::error::Error;
use crate::local::Local;

/// A link that still ships brings a block within this time. Fetching it as well would only disturb.
const SHIPPING: Duration = Duration::from_millis(30);

/// How far this node has the streams of all members.
#[derive(Debug)]
pub struct Positions {
    local: Arc<Local>,
    /// Held during an fsync for a peer's commit. Those that wait for it share the next one.
    syncing: tokio::sync::Mutex<()>,
    /// How far a quorum has this node's stream on disk.
    pub(crate) held: watch::Sender<Lsn>,
}

impl Positions {
    pub(crate) fn new(local: &Arc<Local>) -> Self {
        Positions {
            local: Arc::clone(local),
            syncing: tokio::sync::Mutex::default(),
            held: watch::Sender::default(),
        }
    }

    /// The last transaction of each origin in the journal. What is pruned, all have applied.
    pub(crate) fn holds(&self) -> VersionVector {
        let logs = self.local.shared.logs.journal.open_logs().into_iter();
        self.without_past(
            logs.filter(|(_, log)| log.end() > log.begin())
                .map(|(origin, log)| (origin, log.end())),
        )
    }

    /// What a query here sees. It is empty while capture starts again.
    pub(crate) fn applied(&self) -> VersionVector {
        self.known_applied().unwrap_or_default()
    }

    /// `None` while capture starts again.
    pub(crate) fn known_applied(&self) -> Option<VersionVector> {
        self.local.shared.stream.kernel().map(|kernel| lock(&kernel).applied())
    }

    /// All that has committed here by now.
    ///
    /// # Errors
    /// When the server cannot be read.
    pub async fn committed(&self) -> Result<VersionVector, Error> {
        let session = self.local.session().await?;
        let rows = session
            .query_typed("SELECT (pg_current_wal_insert_lsn() - '0/0')::int8", &[])
            .await?;
        let end = rows.first().map_or(Ok(i64::MAX), |row| row.try_get(0))?;
        if *self.local.shared.stream.captured.borrow() < Lsn(end.cast_unsigned()) {
            captured::last(&self.local.shared, &session).await?;
        }
        let applied = self.known_applied().ok_or(Error::CaptureRestarts)?;
        Ok(self.without_past(applied.iter()))
    }

    /// A removed node counts until it is past: clients may have been told of its commits.
    pub(crate) fn without_past(&self, positions: impl Iterator<Item = (Origin, Lsn)>) -> VersionVector {
        let members = self.local.shared.members();
        positions
            .filter(|(origin, _)| members.contains(*origin) || members.removed().any(|removed| removed == *origin))
            .collect()
    }

    /// Waits until these transactions are applied, or are lost with removed nodes.
    pub async fn until_applied(&self, wanted: &VersionVector) {
        let kernel = || self.local.shared.stream.kernel();
        let has_applied = || kernel().is_some_and(|kernel| lock(&kernel).has_applied(wanted));
        self.until_applier(has_applied).await;
    }

    /// Waits until a quorum has all that this node has committed.
    ///
    /// # Errors
    /// When the server cannot be read.
    pub async fn until_quorum_has_all(&self) -> Result<(), Error> {
        let last = self.committed().await?.get(self.local.shared.me);
        self.until_quorum_has(last).await
    }

    /// Waits until a quorum has this node's transaction at `last`, and so all before it.
    pub(crate) async fn until_quorum_has(&self, last: Lsn) -> Result<(), Error> {
        let mut held = self.held.subscribe();
        let reached = held.wait_for(|held| *held >= last).await.map(drop);
        reached.map_err(|_| Error::Stopping)
    }

    pub(crate) async fn has_applied(&self, wanted: &VersionVector, limit: Duration) -> bool {
        timeout(limit, self.until_applied(wanted)).await.is_ok()
    }

    /// Waits for something that only the applier brings about.
    pub(crate) async fn until_applier(&self, is_done: impl Fn() -> bool) {
        let mut moved = self.local.shared.applier_wakeup.subscribe();
        while !is_done() && moved.changed().await.is_ok() {}
    }

    /// Waits a moment for a log to reach `until`. Returns how far it is durable.
    pub(crate) async fn sync_log(&self, origin: Origin, until: Lsn) -> Result<Lsn, Error> {
        let logs = &self.local.shared.logs;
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
        let sync = if self.local.is_synchronous() {
            Log::sync_often
        } else {
            Log::sync
        };
        Ok(tokio::task::block_in_place(|| sync(&log))?)
    }

    /// Brings into the journal what `from` holds.
    pub(crate) async fn catch_up(&self, from: NodeId, wanted: &VersionVector) -> Result<(), Error> {
        // Its copy says where its logs begin.
        if !self.local.shared.joining.follows() {
            return Err(Error::NotCopied(self.local.shared.me.node));
        }
        for (origin, until) in wanted
            .iter()
            .filter(|(origin, _)| *origin != self.local.shared.me && origin.node != from)
        {
            let fetched = timeout(DISK_TIMEOUT, self.fetch_blocks(from, origin, until)).await;
            fetched.map_err(|_| Error::Fetching { of: origin.node, from })??;
        }
        Ok(())
    }

    async fn fetch_blocks(&self, from: NodeId, origin: Origin, until: Lsn) -> Result<(), Error> {
        let shared = &self.local.shared;
        let (log, mut grown) = (shared.logs.journal.log(origin)?, shared.logs.growth.of(origin));
        while log.end() < until {
            if timeout(SHIPPING, grown.changed()).await.is_ok() {
                continue;
            }
            let after = log.end();
            let mut asked = peer_rpc::ask(shared, from, Request::Blocks { origin, after, until }).await?;
            while let Some(part) = asked.next().await? {
                if matches!(part, Answer::Held { begin, .. } if begin > log.end()) {
                    return Err(Error::Pruned { of: origin, from });
                }
                if let Answer::Block(bytes) = part {
                    log.append(&EncodedBlock::from_bytes(bytes)?)?;
                    shared.logs.log_appended(origin);
                }
            }
        }
        Ok(())
    }
}
