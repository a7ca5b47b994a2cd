//! Whether the server takes new connections. Its open ones go on while the postmaster hangs, and in a smart shutdown.

use std::io;

use synapse_engine_failover::GIVE_UP;
use synapse_engine_local::error::Error;
use synapse_engine_local::sql;
use synapse_engine_session::Error::Refused;
use synapse_shard_gate::connect;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use tokio_postgres::error::SqlState;

use crate::Writer;

/// How the reasons begin.
pub(crate) const NO_LOGINS: &str = "its server takes no new connections";

impl Writer {
    /// Ends with the reason when the server takes none. It asks only after an endpoint has wanted one.
    pub(crate) async fn until_no_logins(&self) -> String {
        loop {
            self.entered.notified().await;
            sleep(self.config.failover_after).await;
            if let Some(why) = self.why_no_logins().await {
                return why;
            }
        }
    }

    /// A slow login is no reason: it may wait for a lock on the catalogue. Nor is a full server.
    pub(crate) async fn why_no_logins(&self) -> Option<String> {
        let (usual, patience) = (self.config.failover_after, self.config.failover_after * GIVE_UP);
        match timeout(usual, sql::connect(&self.shared, "probe")).await {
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
        let mut server = connect(&self.shared.config.postgres.dsn).await?;
        server.shutdown().await?;
        server.read(&mut [0]).await
    }
}
