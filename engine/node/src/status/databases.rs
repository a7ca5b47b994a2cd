//! The warning about other databases of the server. A failover or a new node leaves them behind.

use std::time::Duration;

use synapse_engine_context::error::Error;
use synapse_engine_context::only_here::other_databases;
use synapse_engine_context::shared::Shared;
use tokio::time::Instant;
use tokio_postgres::Client;

/// The server lists their directories for it.
const FRESH: Duration = Duration::from_secs(30);
/// The schema of version 0.2.0 lacks the function.
const IS_KNOWN: &str = "SELECT WHERE pg_catalog.to_regproc('synapse.other_databases') IS NOT NULL";

/// Their names, and when they were read.
#[derive(Debug, Default)]
pub(super) struct OtherDatabases(Option<(Instant, Option<String>)>);

impl OtherDatabases {
    pub(super) async fn warning(&mut self, shared: &Shared, client: &Client) -> Result<Option<String>, Error> {
        let is_old = self.0.as_ref().is_none_or(|(at, _)| at.elapsed() > FRESH);
        if is_old && client.query_opt(IS_KNOWN, &[]).await?.is_some() {
            let (names, _) = other_databases(shared, client).await?;
            self.0 = Some((Instant::now(), (!names.is_empty()).then(|| names.join(", "))));
        }
        Ok(self.0.as_ref().and_then(|(_, names)| names.as_ref()).map(|names| {
            format!(
                "other databases of this server have tables, and are not replicated: {names}; hint: adopt each as a cluster of its own, \
                 or accept that: COMMENT ON DATABASE name IS 'synapse: not replicated'"
            )
        }))
    }
}
