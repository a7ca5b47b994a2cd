//! What has to go before the administrator's script can run on a server that has crashed.

use tokio_postgres::Client;
use tokio_postgres::types::Type;

/// While a daemon reads them, it ends them too.
const LEFT: &str = "SELECT pg_catalog.quote_literal(gid) FROM pg_catalog.pg_prepared_xacts \
    WHERE database = pg_catalog.current_database() AND gid LIKE 'synapse part %' \
      AND NOT EXISTS (SELECT FROM pg_catalog.pg_replication_slots WHERE slot_name LIKE 'synapse\\_parts\\_%')";

const HAS_CARRIERS: &str = "SELECT WHERE pg_catalog.to_regclass('synapse.carried') IS NOT NULL";
/// A carrier that waits for its quorum has committed, and its row is not visible yet.
const CARRYING: &str = "SELECT FROM pg_catalog.pg_locks JOIN pg_catalog.pg_database d ON d.oid = database \
    WHERE datname = pg_catalog.current_database() AND relation = 'synapse.carried'::regclass AND mode = 'RowExclusiveLock'";
const CARRIED: &str = "SELECT gid FROM pg_catalog.pg_prepared_xacts WHERE database = pg_catalog.current_database() \
    AND gid LIKE 'synapse part % carried' AND ($1 OR (gid, transaction::text::int8) IN (SELECT name, xid FROM synapse.carried))";

/// The names of the prepared parts whose carriers may have committed. Peers may have their changes, so only the daemon can end them.
///
/// # Errors
/// What the server says.
pub async fn parts_in_doubt(client: &Client) -> Result<Vec<String>, tokio_postgres::Error> {
    if client.query_typed(HAS_CARRIERS, &[]).await?.is_empty() {
        return Ok(Vec::new());
    }
    let is_carrying = !client.query_typed(CARRYING, &[]).await?.is_empty();
    let rows = client.query_typed(CARRIED, &[(&is_carrying, Type::BOOL)]).await?;
    rows.iter().map(|row| row.try_get(0)).collect()
}

/// Whether the administrator's script can run now. If so, it has rolled back the parts that would stop it.
///
/// # Errors
/// What the server says.
pub async fn make_way_for_script(client: &Client) -> Result<bool, tokio_postgres::Error> {
    if let Some(part) = parts_in_doubt(client).await?.first() {
        tracing::warn!(
            part,
            "the schema synapse is not updated before the daemon has ended this transaction"
        );
        return Ok(false);
    }
    roll_back_parts(client).await.map(|()| true)
}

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
