//! How long capture lets the stream gather before it reads on.
//!
//! The server sends every row separately, and a waiting reader is woken for each. It then takes the core away from the
//! server in the middle of a transaction, which costs both of them more than the row itself.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use synapse_engine_context::clock;
use synapse_wal_types::PgTimestamp;

/// The pause between two reads when nobody waits for the result.
const REST: Duration = Duration::from_micros(500);
/// The pause between two reads of a busy stream, within a transaction.
const GATHER: Duration = Duration::from_millis(2);
/// A stream is busy if it brought this many transactions within this time.
const BUSY: (usize, Duration) = (4, Duration::from_millis(4));
/// A transaction that was committed longer ago than this belongs to a backlog. Nobody waits for it to the millisecond.
const BACKLOG: Duration = Duration::from_millis(200);

/// What capture does when there is nothing to read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Pace {
    /// It waits until it is woken.
    #[default]
    Wait,
    /// It pauses. The rest of the transaction is about to come, and others after it. Reading them together saves more
    /// than the pause costs.
    Gather,
    /// It pauses briefly. Nobody waits for what is being read: a backlog, rows of a transaction in progress, or rows of
    /// our applier.
    Rest,
}

impl Pace {
    /// The pace for a transaction that was committed `age` ago, given the transactions that were read before `now`.
    pub(super) fn of(age: Duration, read: &LastRead, now: Instant) -> Pace {
        if age >= BACKLOG {
            Pace::Rest
        } else if read.is_busy(now) {
            Pace::Gather
        } else {
            Pace::Wait
        }
    }

    /// Nothing gathers while commits may be waiting for a quorum.
    pub(super) fn hurried_if(self, awaited: bool) -> Pace {
        if awaited && self == Pace::Gather {
            Pace::Wait
        } else {
            self
        }
    }

    /// Pauses so that more can arrive. The whole thread sleeps: a runtime that waits for the socket would be woken by
    /// each row.
    #[expect(
        clippy::disallowed_methods,
        reason = "it waits for nothing, and nothing else runs on this thread"
    )]
    pub(super) fn rest(self) {
        match self {
            Pace::Wait => {}
            // This is a pause, not a wait. Rows that arrive meanwhile are read together.
            Pace::Gather => std::thread::sleep(GATHER),
            // Nobody waits for these rows. The pause is shorter, so that capture reads them as fast as they come.
            Pace::Rest => std::thread::sleep(REST),
        }
    }
}

/// When the last transactions were read.
#[derive(Debug, Default)]
pub(super) struct LastRead(VecDeque<Instant>);

impl LastRead {
    pub(super) fn one_more(&mut self, at: Instant) {
        if self.0.len() == BUSY.0 {
            self.0.pop_front();
        }
        self.0.push_back(at);
    }

    fn is_busy(&self, now: Instant) -> bool {
        let earliest = self.0.front().filter(|_| self.0.len() == BUSY.0);
        earliest.is_some_and(|read| now.duration_since(*read) < BUSY.1)
    }
}

/// How long ago a transaction was committed. The server's clock is this machine's clock.
pub(super) fn age(commit: PgTimestamp) -> Duration {
    let micros = i128::from(clock::now().0) - i128::from(commit.0);
    Duration::from_micros(u64::try_from(micros).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_gathers_when_it_is_busy_and_rests_in_a_backlog() {
        let (start, mut read) = (Instant::now(), LastRead::default());
        let at = |micros| start + Duration::from_micros(micros);
        for micros in [0, 1_000, 2_000] {
            read.one_more(at(micros));
            assert_eq!(Pace::of(Duration::ZERO, &read, at(micros)), Pace::Wait);
        }
        read.one_more(at(3_000));
        assert_eq!(Pace::of(Duration::ZERO, &read, at(3_900)), Pace::Gather);
        assert_eq!(Pace::of(Duration::ZERO, &read, at(4_000)), Pace::Wait);
        read.one_more(at(4_000));
        assert_eq!(Pace::of(Duration::ZERO, &read, at(4_100)), Pace::Gather);
        assert_eq!(Pace::of(BACKLOG, &read, at(4_100)), Pace::Rest);
    }
}
