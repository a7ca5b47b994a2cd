//! The pauses between attempts, and their end.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// When to try again, and when to give up. A `Duration` converts into a schedule of equal pauses that never ends.
#[derive(Clone, Debug)]
pub struct Schedule {
    first: Duration,
    next: Duration,
    max: Duration,
    has_jitter: bool,
    deadline: Option<Instant>,
    stop: Option<CancellationToken>,
}

impl Schedule {
    /// Equal pauses.
    pub fn every(pause: Duration) -> Self {
        Self::doubling(pause, pause)
    }

    /// Pauses that double from `first` up to `max`.
    pub fn doubling(first: Duration, max: Duration) -> Self {
        Schedule {
            first,
            next: first,
            max,
            has_jitter: false,
            deadline: None,
            stop: None,
        }
    }

    /// Shortens each pause at random by up to half, so that many clients do not try at the same moment.
    pub fn with_jitter(mut self) -> Self {
        self.has_jitter = true;
        self
    }

    /// Ends `limit` from now. The attempt after the last pause is still made.
    pub fn within(mut self, limit: Duration) -> Self {
        self.deadline = Instant::now().checked_add(limit);
        self
    }

    /// Ends when `stop` is cancelled, also in the middle of a pause.
    pub fn until(mut self, stop: &CancellationToken) -> Self {
        self.stop = Some(stop.clone());
        self
    }

    /// Makes the next pause. Returns whether another attempt is to follow.
    #[must_use]
    pub async fn wait(&mut self) -> bool {
        if self.has_ended() {
            return false;
        }
        let mut pause = self.next;
        self.next = pause.saturating_mul(2).min(self.max);
        if self.has_jitter {
            pause = pause.mul_f64(rand::random_range(0.5..=1.0));
        }
        match &self.stop {
            Some(stop) => stop.run_until_cancelled(sleep(pause)).await.is_some(),
            None => {
                sleep(pause).await;
                true
            }
        }
    }

    /// Begins with the first pause again, as after a success.
    pub fn reset(&mut self) {
        self.next = self.first;
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= Instant::now())
            || self.stop.as_ref().is_some_and(CancellationToken::is_cancelled)
    }
}

impl From<Duration> for Schedule {
    fn from(pause: Duration) -> Self {
        Self::every(pause)
    }
}
