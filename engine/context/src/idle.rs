//! Lets an idle node sleep: its periodic tasks wake together, and ask the server only for what may have changed.

use std::sync::LazyLock;
use std::time::Duration;

use synapse_wal_types::Lsn;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::shared::Shared;
use crate::stream::AtQuorum;

/// A commit becomes visible after capture has read it, so looks go on for this long.
const SETTLED_AFTER: Duration = Duration::from_secs(3);
/// Capture may be stalled, and a cancel can end a commit's wait at any time. Such a change is noticed within this time.
const SKIPPED_MAX: Duration = Duration::from_secs(10);

/// All ticks count from here.
static ZERO: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Sleeps until the next multiple of `period`, which takes that long at most. Tasks whose periods have a common multiple
/// then share one wake-up, and that costs more than the work of most of them.
pub fn next_tick(period: Duration) -> Sleep {
    let (zero, now) = (*ZERO, Instant::now());
    sleep_until(now + until_tick(now - zero, period))
}

fn until_tick(elapsed: Duration, period: Duration) -> Duration {
    let passed = elapsed.as_nanos().checked_rem(period.as_nanos()).unwrap_or_default();
    period.saturating_sub(Duration::from_nanos_u128(passed))
}

/// Tells a task that polls the database whether that may have changed. Each change writes WAL, and capture reads that.
#[derive(Debug, Default)]
pub struct Changes(Option<Seen>);

/// How far capture has read, how far the server has sent, and what a quorum has.
type Position = (Lsn, Lsn, AtQuorum);

#[derive(Debug)]
struct Seen {
    position: Position,
    since: Instant,
    looked: Instant,
}

impl Changes {
    /// Whether the caller is to look now.
    pub fn are_possible(&mut self, shared: &Shared) -> bool {
        let stream = &shared.stream;
        let (captured, sent) = (*stream.captured.borrow(), *stream.sent.borrow());
        let quorum = *stream.quorum.borrow();
        self.are_possible_at(stream.kernel().map(|_| (captured, sent, quorum)), Instant::now())
    }

    /// The last look has failed, or has left work. So the next ones are not skipped.
    pub fn expect(&mut self) {
        self.0 = None;
    }

    /// There is no position while capture does not run.
    fn are_possible_at(&mut self, position: Option<Position>, now: Instant) -> bool {
        let Some(seen) = self.0.as_mut().filter(|seen| Some(seen.position) == position) else {
            let (since, looked) = (now, now);
            self.0 = position.map(|position| Seen {
                position,
                since,
                looked,
            });
            return true;
        };
        let is_due = now - seen.since < SETTLED_AFTER || now - seen.looked >= SKIPPED_MAX;
        if is_due {
            seen.looked = now;
        }
        is_due
    }
}

#[cfg(test)]
mod tests;
