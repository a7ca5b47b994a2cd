use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Why the metadata log cannot do what was asked.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Its files cannot be opened.
    #[error("cannot open the metadata log in {}: {source}; hint: another daemon may use this directory", path.display())]
    Open {
        /// The directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Fewer than half of the members can be reached, or they have not chosen a leader.
    #[error("no majority of the members has agreed within {} s: {why}; hint: replication goes on; a change that was asked for can still take effect when more members run", waited.as_secs())]
    NoMajority {
        /// For how long it was tried.
        waited: Duration,
        /// Why the last attempt failed.
        why: String,
    },
    /// It has stopped, by itself or with the daemon.
    #[error("the metadata log of this node has stopped: {0}; hint: restart the daemon")]
    Stopped(String),
}
