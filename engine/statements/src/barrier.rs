//! Barriers: committed messages by which capture knows how far it has read.

use std::time::Duration;

use postgres_types::ToSql;
use synapse_engine_replication::Barrier;
use tokio_postgres::{Client, Config};

use crate::error::{Error, Result};
use crate::session::{Options, SynchronousCommit, Tls, connect};
use crate::transaction::{MARKER_SQL, MARKER_TYPES};

/// A side session that commits barriers while an apply transaction is open.
#[derive(Debug)]
pub struct BarrierSession {
    client: Client,
    prefix: String,
}

impl BarrierSession {
    /// Connects. Commits of this session wait for the local flush and for nothing else. The flush is needed because a
    /// walsender sends only what is flushed; a synchronous standby must not delay the barrier. Barriers are messages
    /// with this `prefix`.
    pub async fn connect(
        config: &Config,
        tls: impl Tls,
        application_name: &str,
        prefix: &str,
    ) -> Result<BarrierSession> {
        let options = Options {
            application_name: application_name.to_owned(),
            // It takes no locks.
            lock_timeout: Duration::from_secs(1),
            synchronous_commit: SynchronousCommit::Local,
            written: std::sync::Arc::default(),
        };
        let client = connect(config, tls, &options).await?;
        Ok(BarrierSession {
            client,
            prefix: prefix.to_owned(),
        })
    }

    /// Commits a barrier in a transaction of its own.
    pub async fn commit(&self, id: u64) -> Result<()> {
        let stem = Barrier::stem(id);
        let [prefix_type, stem_type] = MARKER_TYPES;
        let parameters: [(&(dyn ToSql + Sync), _); 2] = [(&self.prefix, prefix_type), (&stem, stem_type)];
        let sent = self.client.execute_typed(MARKER_SQL, &parameters).await;
        sent.map(|_| ()).map_err(Error::doing("commit a barrier"))
    }

    /// Whether the connection is gone.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.client.is_closed()
    }
}
