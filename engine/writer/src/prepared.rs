//! The transactions that applications have prepared on this node's server. They stay here when the writer changes.

use std::sync::Mutex;

use synapse_engine_context::provisional::committing;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_failover::{Unfinished, handover};
use synapse_shard_twophase::PreparedBranch;

use crate::error::Error;
use crate::local::Local;

/// So many prepared transactions are named in each report to an endpoint.
const PREPARED_MAX: usize = 256;
const PREPARED: &str =
    "SELECT ARRAY(SELECT gid FROM pg_prepared_xacts WHERE database = current_database() ORDER BY prepared)";

/// What was last seen of the server's prepared transactions.
#[derive(Debug, Default)]
pub(crate) struct Prepared {
    /// `None` if there are too many to report.
    names: Mutex<Option<Vec<String>>>,
}

impl Prepared {
    pub(crate) fn names(&self) -> Option<Vec<String>> {
        self.names.lock().expect(UNPOISONED).clone()
    }

    pub(crate) fn note(&self, names: &[String]) {
        let is_applications = |name: &&String| PreparedBranch::named(name).is_none();
        let names = Vec::from_iter(names.iter().filter(is_applications).cloned());
        *self.names.lock().expect(UNPOISONED) = (names.len() <= PREPARED_MAX).then_some(names);
    }

    pub(crate) async fn read_unfinished(&self, local: &Local) -> Result<Unfinished, Error> {
        let session = local.session().await?;
        // In this order, because PREPARE takes a transaction from one to the other.
        let is_committing = committing(&session).await?.is_some();
        let names: Vec<String> = session.query_one(PREPARED, &[]).await?.try_get(0)?;
        // The next writer has the rows of a branch.
        let (branches, prepared): (Vec<_>, Vec<_>) = names
            .into_iter()
            .partition(|name| PreparedBranch::named(name).is_some());
        // The endpoints hear of them before the next writer begins.
        self.note(&prepared);
        Ok(Unfinished {
            prepared,
            is_committing: is_committing || !branches.is_empty(),
        })
    }

    /// The warning for a node that is not the writer.
    pub(crate) fn warning(&self) -> Option<String> {
        let names = self.names().filter(|names| !names.is_empty())?;
        Some(format!(
            "this node is not the writer, and has prepared transactions, which keep their locks: {}; hint: run COMMIT PREPARED or ROLLBACK PREPARED on its own server; a commit there can overwrite newer writes, so read `synapsectl conflict list` afterwards",
            handover::names(&names)
        ))
    }
}
