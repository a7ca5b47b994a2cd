//! One origin's transactions between its feed and the applier.

use std::collections::VecDeque;
use std::time::Duration;

use synapse_engine_context::clock;
use synapse_engine_plan::Path;
use synapse_engine_setup::Fingerprint;
use tokio::time::Instant;

use crate::feed::{Feed, Next};

/// The most source transactions in one transaction of the applier. More would gain the server nothing.
pub(super) const TRANSACTIONS_MAX: usize = 2_000;
/// Fewer transactions than this are not worth a transaction of the applier while more are about to come.
const WORTH_MERGING: usize = 500;
/// A transaction that committed this long ago is part of a backlog: more are about to come.
const BACKLOG: Duration = Duration::from_millis(200);
/// The longest that a part of a backlog waits for more to be merged with.
const MERGE_WAIT: Duration = Duration::from_millis(5);
/// The longest rest after a batch.
const REST_MAX: Duration = Duration::from_millis(2);

/// The queue of one origin's transactions.
pub(super) struct OriginQueue {
    pub(super) feed: Feed,
    pub(super) waiting: VecDeque<Next>,
    pub(super) at_most: usize,
    /// How its next batch applies rows that may exclude each other.
    pub(super) path: Path,
    pub(super) gave_way: u32,
    /// Until when a part of a backlog waits for more.
    pub(super) merges_until: Option<Instant>,
    /// Until when it rests after its last batch.
    pub(super) rests_until: Instant,
    /// The catalogue with which its last attempt began. What failed is tried with a newer catalogue first.
    pub(super) tried: Fingerprint,
}

impl OriginQueue {
    /// Whether to apply the waiting transactions a little later, merged with more. A server has less work the more it
    /// gets at once. After a batch the queue therefore rests for as long as the batch took, at most [`REST_MAX`]: a
    /// busy stream of short batches takes at most half of the server's time. And nobody notices that the start of a
    /// backlog is applied some milliseconds later.
    pub(super) fn merges(&mut self) -> bool {
        let now = Instant::now();
        if self.waiting.len() >= WORTH_MERGING {
            return false;
        }
        if self.merges_until.is_none() && self.is_backlog() {
            self.merges_until = Some(now + MERGE_WAIT);
        }
        now < self.rests_until || self.merges_until.is_some_and(|until| now < until)
    }

    /// Notes that a batch was applied, and how long it took.
    pub(super) fn applied(&mut self, took: Duration) {
        self.merges_until = None;
        self.rests_until = Instant::now() + took.min(REST_MAX);
    }

    /// When the waiting transactions are looked at again, if they wait to be merged with more.
    pub(super) fn waits_until(&self) -> Option<Instant> {
        let until = self.rests_until.max(self.merges_until.unwrap_or(self.rests_until));
        (!self.waiting.is_empty() && until > Instant::now()).then_some(until)
    }

    fn is_backlog(&self) -> bool {
        let newest = self.waiting.back();
        let newest = newest.map(|next| next.block.transactions[next.at].commit_ts);
        let age = newest.map_or(0, |commit| clock::now().0.saturating_sub(commit.0));
        i128::from(age) >= BACKLOG.as_micros().cast_signed()
    }
}
