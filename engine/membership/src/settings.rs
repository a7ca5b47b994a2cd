//! What all nodes have in common: settings, cells and their writers.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use synapse_engine_cluster::{Command, LeaseName, State};
use synapse_engine_context::error::Error;
use synapse_engine_identity::{CellName, Origin};

use crate::membership::{LOG_TIMEOUT, Membership};

impl Membership {
    /// Afterwards [`Membership::state`] has all that was agreed before the call. It may lack much after a start.
    ///
    /// # Errors
    /// When the log is not open yet, or no majority answers.
    pub fn catch_up(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let mut opened = self.log.subscribe();
            let open = async { opened.wait_for(Option::is_some).await.ok().and_then(|log| log.clone()) };
            let log = tokio::time::timeout(LOG_TIMEOUT, open).await.ok().flatten();
            let log = log.ok_or_else(|| Error::TryAgain("the metadata log is not open yet".to_owned()))?;
            if log.is_begun() {
                log.read(LOG_TIMEOUT).await.map_err(failed)?;
            }
            Ok(())
        })
    }

    /// Whether this node knows that the cluster has had a second cell.
    pub(crate) fn has_cells(&self) -> bool {
        !self.shared.cell().is_main() || self.state().is_some_and(|it| it.cells().nth(1).is_some())
    }

    /// The holder of a cell's writer lease.
    #[must_use]
    pub fn writer_of(&self, cell: CellName) -> Option<Origin> {
        self.state()?.lease(&LeaseName::writer(cell))?.holder
    }

    /// A setting as a majority confirms it. What this node knows by itself may be older, most of all after a start.
    ///
    /// # Errors
    /// When no majority answers.
    pub fn setting<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<String>, Error>> {
        Box::pin(async move { Ok(self.latest().await?.setting(name).map(str::to_owned)) })
    }

    /// The state with every command that was agreed before this call.
    ///
    /// # Errors
    /// When no majority answers.
    pub fn latest(&self) -> BoxFuture<'_, Result<Arc<State>, Error>> {
        Box::pin(async move {
            let log = self.open_log().ok_or(Error::Stopping)?;
            log.read(LOG_TIMEOUT).await.map_err(failed)
        })
    }

    /// Changes a setting, unless it is not `was` any more. This node knows the result when it returns.
    ///
    /// # Errors
    /// When no majority answers.
    pub fn set<'a>(&'a self, name: &'a str, was: Option<&'a str>, value: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if self.setting(name).await?.as_deref() == was {
                self.put(name, Some(value)).await?;
                self.setting(name).await?;
            }
            Ok(())
        })
    }

    /// Changes a setting, or removes it, whatever it was.
    ///
    /// # Errors
    /// When no majority answers.
    pub fn put<'a>(&'a self, name: &'a str, value: Option<&'a str>) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let set = Command::Set {
                name: name.to_owned(),
                value: value.map(str::to_owned),
            };
            let log = self.open_log().ok_or(Error::Stopping)?;
            log.propose(vec![set], LOG_TIMEOUT).await.map(drop).map_err(failed)
        })
    }
}

fn failed(error: synapse_engine_metadata::Error) -> Error {
    Error::TryAgain(error.to_string())
}
