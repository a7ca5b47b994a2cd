//! Holds this cell's decisions back, or all its commits, so that reads of several cells find snapshots that agree.
//!
//! A pause proves nothing: the digests and the marks do. So it may fail, and ends by itself. All reads that wait for one share it, and the
//! commits that have waited pass before the next.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use synapse_engine_identity::advisory;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::error::Error;
use crate::node::Node;

/// How long commits wait for reads at most.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Deciding cells hold that lock until their quorum has their commit.
const HOLD: &str = concat!(
    "BEGIN; SET LOCAL lock_timeout = '250ms'; SELECT pg_advisory_xact_lock(",
    advisory!(lock decision),
    ")"
);
/// The other commits that come through an endpoint hold this one.
const HOLD_OTHERS: &str = concat!(", pg_advisory_xact_lock(", advisory!(lock commit), ")");

/// Which commits wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Held {
    Decisions,
    All,
}

#[derive(Debug, Default)]
pub(super) struct Pauses(watch::Sender<Reads>);

/// By the numbers that they have drawn.
#[derive(Debug, Default)]
struct Reads {
    waiting: BTreeMap<u64, Held>,
    holding: BTreeSet<u64>,
}

impl Pauses {
    /// Returns when the commits are held for this read, or cannot be.
    pub(super) async fn begin(&self, read: u64, held: Held) {
        self.0
            .send_if_modified(|reads| reads.waiting.insert(read, held).is_none());
        self.until(|reads| !reads.waiting.contains_key(&read)).await;
    }

    pub(super) fn end(&self, read: u64) {
        self.0
            .send_if_modified(|reads| reads.holding.remove(&read) | reads.waiting.remove(&read).is_some());
    }

    async fn until(&self, holds: impl FnMut(&Reads) -> bool) {
        drop(self.0.subscribe().wait_for(holds).await);
    }

    pub(super) async fn run(&self, node: &Node) {
        loop {
            self.until(|reads| !reads.waiting.is_empty()).await;
            if let Err(error) = self.hold(node).await {
                tracing::debug!(%error, "cannot hold commits back for a read of several cells");
                self.0.send_replace(Reads::default());
            }
        }
    }

    async fn hold(&self, node: &Node) -> Result<(), Error> {
        let session = node.session().await?;
        let most = self.0.borrow().waiting.values().copied().max();
        let held = most.unwrap_or(Held::Decisions);
        let sql = [HOLD, if held == Held::All { HOLD_OTHERS } else { "" }].concat();
        node.briefly(async { Ok(session.batch_execute(&sql).await?) }).await?;
        self.0.send_modify(|reads| {
            let served = reads.waiting.extract_if(.., |_, wanted| *wanted <= held);
            reads.holding = served.map(|(read, _)| read).collect();
        });
        if timeout(PAUSE_MAX, self.until(|reads| reads.holding.is_empty()))
            .await
            .is_err()
        {
            tracing::debug!("a read of several cells has not ended its pause");
        }
        node.briefly(async { Ok(session.batch_execute("ROLLBACK").await?) })
            .await?;
        node.keep(session);
        Ok(())
    }
}
