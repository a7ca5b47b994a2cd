//! Makes a loop that keeps failing visible.

use std::fmt::Display;
use std::time::Duration;

use tokio::time::Instant;

/// A restart of the server or a failover is over sooner.
const WARN_AFTER: Duration = Duration::from_secs(15);

/// The failures in a row of one loop. It warns once of each series that lasts.
#[derive(Debug, Default)]
pub(crate) enum Failing {
    #[default]
    No,
    Since(Instant),
    Warned,
}

impl Failing {
    /// `what` completes "cannot …".
    pub(crate) fn note<T>(&mut self, what: &str, result: Result<T, impl Display>) -> Option<T> {
        let error = match result {
            Ok(value) => {
                *self = Failing::No;
                return Some(value);
            }
            Err(error) => error,
        };
        match self {
            Failing::Since(since) if since.elapsed() > WARN_AFTER => {
                tracing::warn!(%error, "cannot {what}; retrying");
                *self = Failing::Warned;
            }
            Failing::No => *self = Failing::Since(Instant::now()),
            Failing::Since(_) | Failing::Warned => tracing::debug!(%error, "cannot {what}"),
        }
        None
    }
}
