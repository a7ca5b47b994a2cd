//! Whether the server takes new connections. Its open ones go on while the postmaster hangs, and in a smart shutdown.

use std::io;
use std::sync::Arc;

use synapse_engine_context::error::Error;
use synapse_engine_context::sql;
use synapse_engine_failover::GIVE_UP;
use synapse_engine_statements::Error::Refused;
use synapse_shard_control::connect;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_postgres::error::SqlState;

use crate::local::Local;

/// How the reasons begin.
pub(crate) const NO_LOGINS: &str = "its server takes no new connections";

/// Probes the server after endpoints have wanted new connections.
#[derive(Debug)]
pub(crate) struct Logins {
    local: Arc<Local>,
    /// An endpoint has wanted a new connection to the server.
    pub(crate) wanted: Notify,
}

impl Logins {
    pub(crate) fn new(local: &Arc<Local>) -> Self {
        Logins {
            local: Arc::clone(local),
            wanted: Notify::default(),
        }
    }

    /// Ends with the reason when the server takes none. It asks only after an endpoint has wanted one.
    pub(crate) async fn until_refused(&self) -> String {
        loop {
            self.wanted.notified().await;
            sleep(self.local.config.failover_after).await;
            if let Some(why) = self.refusal().await {
                return why;
            }
        }
    }

    /// A slow login is no reason: it may wait for a lock on the catalogue. Nor is a full server.
    pub(crate) async fn refusal(&self) -> Option<String> {
        let (usual, patience) = (
            self.local.config.failover_after,
            self.local.config.failover_after * GIVE_UP,
        );
        match timeout(usual, sql::connect(&self.local.shared, "probe")).await {
            Ok(Err(Error::Apply(Refused { refusal, .. }))) if refusal.code() == SqlState::CANNOT_CONNECT_NOW.code() => {
                Some(format!("{NO_LOGINS}: {refusal}; hint: end a smart shutdown with `pg_ctl stop -m fast`"))
            }
            Ok(Ok(_)) => None,
            Ok(Err(_)) | Err(_) => timeout(patience, self.knock()).await.is_err().then(|| {
                format!("{NO_LOGINS}: the postmaster has not answered within {patience:?}; hint: see whether that process is stopped, or its machine is overloaded")
            }),
        }
    }

    /// A new server process closes a connection that brings nothing. It takes no lock, and logs no error.
    async fn knock(&self) -> io::Result<usize> {
        let mut server = connect(&self.local.shared.config.postgres.dsn).await?;
        server.shutdown().await?;
        server.read(&mut [0]).await
    }
}
