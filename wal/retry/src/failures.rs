//! Makes a loop that keeps failing visible.

use std::fmt::Display;
use std::time::Duration;

use tokio::time::Instant;

/// A restart of the server or a failover is over sooner. It is also the least time between two warnings of a series.
const PASSING: Duration = Duration::from_secs(15);

/// The failures in a row of one loop. It warns of each cause once, and logs the repeats for debugging only.
#[derive(Debug)]
pub struct Failures {
    what: &'static str,
    quiet: Duration,
    /// When the current series may be warned of next, and the cause in its last warning.
    series: Option<(Instant, Option<String>)>,
}

impl Failures {
    /// Warns of the first failure at once. `what` completes "cannot".
    pub fn to(what: &'static str) -> Self {
        Failures {
            what,
            quiet: Duration::ZERO,
            series: None,
        }
    }

    /// Warns only of a series that lasts longer than a restart of the server.
    pub fn if_lasting(mut self) -> Self {
        self.quiet = PASSING;
        self
    }

    /// Logs a failure, or ends the series and returns the value.
    pub fn note<T>(&mut self, result: Result<T, impl Display>) -> Option<T> {
        match &result {
            Ok(_) => self.reset(),
            Err(error) => self.add(error),
        }
        result.ok()
    }

    /// Logs a failure.
    pub fn add(&mut self, error: &impl Display) {
        let (what, error) = (self.what, error.to_string());
        if self.is_news(&error) {
            tracing::warn!(%error, "cannot {what}; retrying");
        } else {
            tracing::debug!(%error, "cannot {what}");
        }
    }

    /// Ends the series.
    pub fn reset(&mut self) {
        self.series = None;
    }

    pub(crate) fn is_news(&mut self, cause: &str) -> bool {
        let now = Instant::now();
        let (due, warned) = self.series.get_or_insert((now + self.quiet, None));
        let is_news = *due <= now && warned.as_deref() != Some(cause);
        if is_news {
            (*due, *warned) = (now + PASSING, Some(cause.to_owned()));
        }
        is_news
    }
}
