//! What has to go before the administrator's script can run on a server that has crashed.

use tokio_postgres::Client;

/// While a daemon reads them, it ends them too.
const LEFT: &str = "SELECT pg_catalog.quote_literal(gid) FROM pg_catalog.pg_prepared_xacts \
    WHERE database = pg_catalog.current_database() AND gid LIKE 'synapse part %' \
      AND NOT EXISTS (SELECT FROM pg_catalog.pg_replication_slots WHERE slot_name LIKE 'synapse\\_parts\\_%')";

/// Rolls back the prepared parts of transactions in several cells, as a superuser. Their locks would stop the script, and with it
/// the daemon that is to end them. A writer commits such a part from its stored rows.
///
/// # Errors
/// What the server says.
pub async fn roll_back_parts(client: &Client) -> Result<(), tokio_postgres::Error> {
    for row in client.query(LEFT, &[]).await? {
        let name: &str = row.try_get(0)?;
        client.batch_execute("SET synchronous_commit = local").await?;
        client.batch_execute(&format!("ROLLBACK PREPARED {name}")).await?;
    }
    Ok(())
}
