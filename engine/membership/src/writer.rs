//! What the writer lease needs of the metadata log.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use synapse_engine_cluster::{Command, State};
use tokio::sync::watch;

use crate::{Membership, NotChanged};

impl Membership {
    /// The states of the log, as long as it is open.
    #[must_use]
    pub fn states(&self) -> Option<watch::Receiver<Arc<State>>> {
        Some(self.open_log()?.watch())
    }

    /// Proposes a command. A node that knows no other begins the log for it.
    ///
    /// # Errors
    /// Why the members have not agreed, as far as this node knows.
    pub fn agree(&self, command: Command) -> BoxFuture<'_, Result<(), NotChanged>> {
        Box::pin(async move {
            self.found_alone().await?;
            self.decide(command).await
        })
    }

    /// Makes sure that this node knows no less after a crash than it does now.
    ///
    /// # Errors
    /// When the log cannot be written.
    pub fn remember(&self) -> BoxFuture<'_, Result<(), NotChanged>> {
        Box::pin(async move {
            let closed = || NotChanged::NotNow("the metadata log is not open".to_owned());
            let remembered = self.open_log().ok_or_else(closed)?.remember().await;
            remembered.map_err(|error| NotChanged::NotNow(error.to_string()))
        })
    }
}
