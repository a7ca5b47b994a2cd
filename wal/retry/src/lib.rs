//! The one way to wait for a condition, and to try again after a failure.
//!
//! [`poll`] looks until a condition holds, [`retry`] tries until an attempt succeeds, and [`repeat`] runs a duty again
//! and again. A [`Schedule`] says how long each pauses, and when it gives up. Each returns its last result, and none
//! interrupts an attempt. What lasts is logged as a warning, without filling the log.
//!
//! A closure cannot lend its own state to the future that it returns. A loop that keeps state between attempts uses
//! the parts instead: [`Schedule::wait`] and [`Failures::note`].
//!
//! Pure crates do not use this one. They wait through their ports, so that the simulator owns their time.

mod failures;
mod schedule;

use std::fmt::Display;
use std::time::Duration;

use tokio::time::Instant;

pub use failures::Failures;
pub use schedule::Schedule;

/// A wait of this length is worth a line in the log.
const LONG_WAIT: Duration = Duration::from_secs(60);

/// What a look at a condition returns.
pub trait Look {
    /// Whether the wait is over. `true`, `Some` and `Err` end it.
    fn is_final(&self) -> bool;
}

impl Look for bool {
    fn is_final(&self) -> bool {
        *self
    }
}

impl<T> Look for Option<T> {
    fn is_final(&self) -> bool {
        self.is_some()
    }
}

impl<L: Look, E> Look for Result<L, E> {
    fn is_final(&self) -> bool {
        self.as_ref().map_or(true, L::is_final)
    }
}

/// Looks until the result is final or the schedule ends, and returns the last result. `what` completes "waiting for".
pub async fn poll<L: Look, F: Future<Output = L>>(
    what: &str,
    schedule: impl Into<Schedule>,
    mut look: impl FnMut() -> F,
) -> L {
    let (mut schedule, mut warn_at) = (schedule.into(), Some(Instant::now() + LONG_WAIT));
    loop {
        let seen = look().await;
        if seen.is_final() || !schedule.wait().await {
            return seen;
        }
        if warn_at.take_if(|at| *at <= Instant::now()).is_some() {
            tracing::warn!("still waiting for {what}");
        }
    }
}

/// Tries until an attempt succeeds, its error is not transient, or the schedule ends. Returns the last result.
pub async fn retry<T, E: Display, F: Future<Output = Result<T, E>>>(
    mut failures: Failures,
    schedule: impl Into<Schedule>,
    is_transient: impl Fn(&E) -> bool,
    mut attempt: impl FnMut() -> F,
) -> Result<T, E> {
    let mut schedule = schedule.into();
    loop {
        let error = match attempt().await {
            Err(error) if is_transient(&error) && !schedule.has_ended() => error,
            result => return result,
        };
        failures.add(&error);
        if !schedule.wait().await {
            return Err(error);
        }
    }
}

/// For [`retry`], where any error may pass.
pub fn any_error<E>(_: &E) -> bool {
    true
}

/// Runs a duty at once and after each pause, whether it fails or not, until the schedule ends.
pub async fn repeat<T, E: Display, F: Future<Output = Result<T, E>>>(
    mut failures: Failures,
    schedule: impl Into<Schedule>,
    mut duty: impl FnMut() -> F,
) {
    let mut schedule = schedule.into();
    loop {
        if failures.note(duty().await).is_some() {
            schedule.reset();
        }
        if !schedule.wait().await {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
