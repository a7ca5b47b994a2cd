//! Whether the server takes new connections. Its open ones go on while the postmaster hangs, and in a smart shutdown.

use std::io;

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

/// Ends with the reason when the server takes none. It asks only after an endpoint has wanted one.
pub(crate) async fn until_refused(local: &Local, wanted: &Notify) -> String {
    loop {
        wanted.notified().await;
        sleep(local.config.failover_after).await;
        if let Some(why) = refusal(local).await {
            return why;
        }
    }
}

/// A slow login is no reason: it may wait for a lock on the catalogue. Nor is a full server.
pub(crate) async fn refusal(local: &Local) -> Option<String> {
    let (usual, patience) = (local.config.failover_after, local.config.failover_after * GIVE_UP);
    match timeout(usual, sql::connect(&local.shared, "probe")).await {
        Ok(Err(Error::Apply(Refused { refusal, .. }))) if refusal.code() == SqlState::CANNOT_CONNECT_NOW.code() => {
            Some(format!("{NO_LOGINS}: {refusal}; hint: end a smart shutdown with `pg_ctl stop -m fast`"))
        }
        Ok(Ok(_)) => None,
        Ok(Err(_)) | Err(_) => timeout(patience, knock(local)).await.is_err().then(|| {
            format!("{NO_LOGINS}: the postmaster has not answered within {patience:?}; hint: see whether that process is stopped, or its machine is overloaded")
        }),
    }
}

/// A new server process closes a connection that brings nothing. It takes no lock, and logs no error.
async fn knock(local: &Local) -> io::Result<usize> {
    let mut server = connect(&local.shared.config.postgres.dsn).await?;
    server.shutdown().await?;
    server.read(&mut [0]).await
}
