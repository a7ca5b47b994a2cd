//! What a daemon knows about each peer.

use std::time::{Duration, Instant};

use schemars::JsonSchema;
use serde::Serialize;
use synapse_engine_identity::{Hlc, Origin, TxnId};
use synapse_engine_transport::Receiver;
use synapse_wal_types::ErrorClass;
use synapse_wal_types::Lsn;

use crate::messages::Beat;

/// How long blocks for a spare peer gather, and how long a commit waits for the other peers before a spare one is asked too.
pub const SPARE_REST: Duration = Duration::from_millis(4);

/// A peer that this node has heard of.
#[derive(Debug, Default)]
pub struct Peer {
    /// The link over which the peer's blocks come, while it is up.
    pub link: Option<Receiver>,
    /// The incarnation of the peer that linked last.
    pub linked: Option<Origin>,
    /// The peer's last heartbeat, and when it came.
    pub beat: Option<(Beat, Instant)>,
    /// The first transaction that the peer had made and this node had not got, as far as heartbeats have told, with its time.
    /// A later heartbeat names a later one, but the lag counts from the first.
    pub first_missing: Option<(Lsn, Hlc)>,
    /// Why the link broke last, or why it could not be established.
    pub trouble: Option<String>,
    /// A transaction of this peer that cannot be applied. It is retried automatically, and the transactions after it
    /// wait.
    pub stop: Option<Stop>,
    /// A transaction of this peer that has failed at every attempt so far, each time for a reason that should pass.
    pub trying: Option<Trying>,
    /// The transaction that an operator wants skipped because it cannot be applied.
    pub skip: Option<TxnId>,
    /// The transaction for which the peer's next one waits.
    pub waits_for: Option<(Origin, Lsn)>,
    /// The time of the peer's next transaction, if it lies so far ahead that the transaction is held back.
    pub clock_ahead: Option<Hlc>,
    /// Whether commits wait for a quorum, and faster peers make it without this one.
    pub is_spare: bool,
}

/// A transaction that cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Stop {
    /// The transaction.
    #[serde(serialize_with = "text")]
    #[schemars(with = "String")]
    pub txn: TxnId,
    /// Whether the error may pass by itself.
    pub class: ErrorClass,
    /// The reason, for an operator.
    pub message: String,
    /// The table on which it fails.
    pub table: Option<String>,
    /// The key of the row on which it fails. Null if no single row is the cause.
    pub key: serde_json::Value,
    /// When it is retried, unless somebody asks for it earlier.
    #[serde(skip)]
    pub again: Again,
}

/// When something that has failed is retried. The pauses between retries grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Again {
    failed: Instant,
    pause: Duration,
    at: Instant,
}

impl Again {
    const FIRST: Duration = Duration::from_secs(1);
    /// The longest pause. After the cause is mended, the next retry comes within this time.
    const LONGEST: Duration = Duration::from_secs(15);

    /// The next retry after a failure. `before` is the value from the previous failure.
    pub fn after(before: Option<Again>, now: Instant) -> Self {
        let pause = before.map_or(Self::FIRST, |before| (before.pause * 2).min(Self::LONGEST));
        Again {
            failed: now,
            pause,
            at: now + pause,
        }
    }

    /// Whether it has failed after `asked`. The cause of an earlier failure may have been mended since.
    pub fn has_failed_since(&self, asked: Instant) -> bool {
        self.failed > asked
    }

    /// Makes the retry due at once, because somebody waits for it.
    pub fn hurry(&mut self, now: Instant) {
        self.at = self.at.min(now);
    }

    /// Whether the retry is due.
    pub fn is_due(&self, now: Instant) -> bool {
        now >= self.at
    }
}

/// A transaction that is retried again and again. Such failures usually pass by themselves; this one has not so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trying {
    /// The transaction.
    pub txn: TxnId,
    /// When it first failed.
    pub since: Instant,
    /// Why it failed last.
    pub message: String,
}

impl Trying {
    /// A transaction that is retried for longer than this is shown to the operator.
    const REPORT_AFTER: Duration = Duration::from_secs(5);

    /// A description for the operator, once it takes too long.
    pub fn too_long(&self, now: Instant) -> Option<String> {
        let time = now.saturating_duration_since(self.since);
        let Trying { txn, message, .. } = self;
        (time >= Self::REPORT_AFTER).then(|| format!("has tried to apply {txn} for {} s: {message}", time.as_secs()))
    }
}

fn text<S: serde::Serializer>(txn: &TxnId, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(txn)
}
