//! Ordinary sessions on this node's server.

use futures_util::future::BoxFuture;
use synapse_engine_setup::{PLACEMENT, SCHEMA};
use synapse_engine_statements::{Options, SynchronousCommit};
use synapse_wal_client::Dsn;
pub use synapse_wal_sql::{Server, Tls};
use synapse_wal_types::Lsn;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::shared::Shared;

/// If an application holds a row lock for longer than this, the applier gives up the attempt. It first applies what it
/// can without that row's transaction.
const LOCK_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// In such a session no trigger of an application fires, no foreign key is checked, and no row security policy hides
/// rows.
pub const WITHOUT_TRIGGERS: &str = "SET session_replication_role = replica; SET row_security = off";

/// The options of sessions that write.
pub fn options(application: &str, synchronous_commit: SynchronousCommit) -> Options {
    Options {
        application_name: format!("synapsed {application}"),
        lock_timeout: LOCK_TIMEOUT,
        synchronous_commit,
        written: std::sync::Arc::default(),
    }
}

/// Connects an ordinary session whose commits are flushed.
pub fn connect<'a>(shared: &'a Shared, application: &'a str) -> BoxFuture<'a, Result<Client, Error>> {
    Box::pin(async move { open(&shared.config.postgres.dsn, application).await })
}

/// Whether a table exists. The schema of an earlier version lacks some.
pub async fn has_table(client: &Client, table: &str) -> Result<bool, tokio_postgres::Error> {
    let sql = "SELECT WHERE to_regclass($1) IS NOT NULL";
    Ok(!client.query_typed(sql, &[(&table, Type::TEXT)]).await?.is_empty())
}

/// For a transaction that writes [`WITHOUT_TRIGGERS`]: a move waits for it. It fails while shards leave the cell.
pub async fn keep_shards(shared: &Shared, client: &Client) -> Result<(), Error> {
    if shared.directory().get(SCHEMA, PLACEMENT).is_some() {
        client.batch_execute("SELECT synapse.keep_shards()").await?;
    }
    Ok(())
}

/// The end of the server's WAL. It fails while the server is a standby.
pub fn wal_end(shared: &Shared) -> BoxFuture<'_, Result<Lsn, Error>> {
    Box::pin(async move {
        let client = connect(shared, "position").await?;
        let row = client
            .query_one("SELECT pg_catalog.pg_current_wal_insert_lsn()::text", &[])
            .await?;
        let text: String = row.try_get(0)?;
        text.parse()
            .map_err(|_| Error::Refused(format!("the server's answer {text:?} is not a WAL position")))
    })
}

/// When the server has started or last recovered from a crash, in microseconds since 1970. A crash leaves the postmaster
/// running, but not these two. 0 if the role lacks `pg_monitor`.
pub fn server_run(client: &Client) -> BoxFuture<'_, Result<u64, Error>> {
    let sql = "SELECT coalesce(extract(epoch FROM min(backend_start)) * 1000000, 0)::int8 FROM pg_stat_activity \
               WHERE backend_type IN ('checkpointer', 'background writer')";
    Box::pin(async move { Ok(client.query_one(sql, &[]).await?.try_get::<_, i64>(0)?.cast_unsigned()) })
}

/// As [`connect`], before there is anything to share.
pub fn open<'a>(dsn: &'a Dsn, application: &'a str) -> BoxFuture<'a, Result<Client, Error>> {
    Box::pin(async move {
        let options = options(application, SynchronousCommit::Local);
        let Server { config, tls } = Server::of(dsn)?;
        Ok(synapse_engine_statements::connect(&config, tls, &options).await?)
    })
}
