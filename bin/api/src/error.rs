//! Why a request has failed.

/// Its text does not name the daemon, so that each program can do that in its own words.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No whole answer came: the daemon was not reached, took too long, or sent too much.
    #[error(transparent)]
    Transport(#[from] ureq::Error),
    /// An answer that comes line by line has broken off.
    #[error(transparent)]
    Line(std::io::Error),
    /// The status of the answer is 400 to 599. See [`Reply::error_for_status`](crate::Reply::error_for_status).
    #[error("http status: {0}")]
    Status(u16),
    /// The task that sends the request has panicked, or its runtime has shut down.
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl Error {
    /// Whether the request's time has run out.
    #[must_use]
    pub fn is_timeout(&self) -> bool {
        matches!(self, Error::Transport(ureq::Error::Timeout(_)))
    }
}
