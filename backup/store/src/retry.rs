//! Retries of transient errors.

use std::fmt::Display;
use std::time::Duration;

use synapse_wal_retry::{Failures, Schedule};

use crate::ErrorClass;

/// How long transient errors are retried. A server that restarts, or a network that reconverges, is back by then.
/// Errors that last longer should be reported. It must stay well below the 15 minutes for which the signature of a
/// request is valid.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest first pause. It is short, because many errors pass at once.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(50);
/// The longest pause. It is bounded so that a store is used again soon after it has come back.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

/// Calls `attempt` until it succeeds, fails for good, or has failed for [`RETRY_TIMEOUT`].
pub(crate) fn retry<T, E: Display, F: Future<Output = Result<T, E>>>(
    class: fn(&E) -> ErrorClass,
    attempt: impl FnMut() -> F,
) -> impl Future<Output = Result<T, E>> {
    let failures = Failures::to("complete a request to the store");
    let schedule = Schedule::doubling(RETRY_DELAY_MIN, RETRY_DELAY_MAX)
        .with_jitter()
        .within(RETRY_TIMEOUT);
    let is_transient = move |error: &E| class(error) == ErrorClass::Transient;
    synapse_wal_retry::retry(failures, schedule, is_transient, attempt)
}
