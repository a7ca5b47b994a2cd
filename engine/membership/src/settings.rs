//! Settings that all nodes have in common.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use synapse_engine_cluster::{Command, State};
use synapse_engine_local::error::Error;

use crate::membership::{Membership, PATIENCE};

impl Membership {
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
            log.read(PATIENCE).await.map_err(failed)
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
            log.propose(vec![set], PATIENCE).await.map(drop).map_err(failed)
        })
    }
}

fn failed(error: synapse_engine_metadata::Error) -> Error {
    Error::TryAgain(error.to_string())
}
