//! How far capture has read this node's own stream.

use std::sync::{Arc, Mutex};

use synapse_wal_types::Lsn;
use tokio_postgres::Client;

use crate::error::Error;
use crate::shared::Shared;
use crate::stream::{NodeKernel, lock};

/// Writes a message in a commit that waits for the flush. It is none of the applier's messages, so capture reads past
/// it and ignores it. The server's insert position alone would not do: on an idle server nothing flushes up to it for
/// seconds, and capture reads only flushed WAL.
const PASS: &str = "SELECT (pg_logical_emit_message(true, 'synapse.wait', '') - '0/0'::pg_lsn)::text";

/// The last transaction that had committed on this server when it was asked.
pub async fn last(shared: &Shared, client: &Client) -> Result<Lsn, Error> {
    let kernel = read(shared, flush(client).await?).await?;
    let lsn = lock(&kernel).stamper().state().last_txn;
    Ok(lsn)
}

/// Flushes what has committed on this server. Returns a position behind it.
pub async fn flush(client: &Client) -> Result<Lsn, Error> {
    let text: String = client.query_one(PASS, &[]).await?.try_get(0)?;
    let refused = || Error::Refused(format!("the server returned {text:?} as a WAL position"));
    text.parse().map(Lsn).map_err(|_| refused())
}

/// Waits until capture has read up to `at`. The kernel then knows everything that committed before.
pub async fn read(shared: &Shared, at: Lsn) -> Result<Arc<Mutex<NodeKernel>>, Error> {
    let mut captured = shared.stream.captured.subscribe();
    loop {
        // Commits are read in commit order, so whatever committed before the message is read before it.
        let read = tokio::select! {
            () = shared.shutdown.cancelled() => return Err(Error::Stopping),
            read = captured.wait_for(|captured| *captured >= at) => read.is_ok(),
        };
        if !read {
            return Err(Error::Stopping);
        }
        if let Some(kernel) = shared.stream.kernel() {
            return Ok(kernel);
        }
        // There is no kernel between two generations. The next one reports its position again.
        if captured.changed().await.is_err() {
            return Err(Error::Stopping);
        }
    }
}
