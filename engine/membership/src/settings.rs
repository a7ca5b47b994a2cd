//! Settings that all nodes have in common.

use futures_util::future::BoxFuture;
use synapse_engine_cluster::Command;
use synapse_engine_local::error::Error;

use crate::membership::{Membership, PATIENCE};

impl Membership {
    /// Changes a setting, unless it is not `was` any more. This node knows the result when it returns.
    ///
    /// # Errors
    /// When no majority answers.
    pub fn set<'a>(&'a self, name: &'a str, was: Option<&'a str>, value: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let failed = |error: synapse_engine_metadata::Error| Error::TryAgain(error.to_string());
            let log = self.open_log().ok_or(Error::Stopping)?;
            if log.read(PATIENCE).await.map_err(failed)?.setting(name) == was {
                let (name, value) = (name.to_owned(), Some(value.to_owned()));
                log.propose(vec![Command::Set { name, value }], PATIENCE)
                    .await
                    .map_err(failed)?;
                log.read(PATIENCE).await.map_err(failed)?;
            }
            Ok(())
        })
    }
}
