//! Whether an operator has made this node's server read-only. The daemon's usual sessions override that setting.

use std::convert::Infallible;
use std::time::Duration;

use synapse_engine_context::idle::next_tick;
use synapse_engine_context::sql::{Server, Tls};
use synapse_wal_retry::Failures;
use tokio::time::sleep;
use tokio_postgres::Client;

use crate::error::Error;
use crate::health::Health;
use crate::local::Local;

pub(crate) const READ_ONLY: &str = "its server is read-only; hint: turn off default_transaction_read_only";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// What a new session of an application would get. A setting of the daemon's own role says nothing about that.
const IS_READ_ONLY: &str = "SELECT coalesce( \
    (SELECT pg_catalog.split_part(c, '=', 2)::bool FROM pg_catalog.pg_db_role_setting s, pg_catalog.unnest(s.setconfig) c \
      WHERE s.setrole = 0 AND s.setdatabase = (SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()) \
        AND pg_catalog.starts_with(c, 'default_transaction_read_only=')), \
    CASE WHEN pg_catalog.current_setting('default_transaction_read_only')::bool THEN \
    (SELECT source NOT IN ('user', 'database user', 'database', 'client') FROM pg_catalog.pg_settings \
      WHERE name = 'default_transaction_read_only') END, false)";

pub(crate) async fn run(local: &Local, health: &Health) {
    let mut failures = Failures::to("see whether the server is read-only").if_lasting();
    loop {
        let Err(error) = follow(local, health, &mut failures).await;
        failures.add(&error);
        sleep(2 * POLL_INTERVAL).await;
    }
}

async fn follow(local: &Local, health: &Health, failures: &mut Failures) -> Result<Infallible, Error> {
    let Server { config, tls } = Server::of(&local.shared.config.postgres.dsn)?;
    let session = connect(config, tls).await?;
    let query = session.prepare(IS_READ_ONLY).await?;
    loop {
        let is_read_only = session.query_one(&query, &[]).await?.try_get(0)?;
        health.impairments().is_read_only = is_read_only;
        failures.reset();
        next_tick(POLL_INTERVAL).await;
    }
}

async fn connect(mut config: tokio_postgres::Config, tls: Tls) -> Result<Client, Error> {
    config.application_name("synapsed settings");
    let (client, connection) = config.connect(tls).await?;
    // Its end shows in the client's next query.
    tokio::spawn(connection);
    let own = "SET search_path = pg_catalog, pg_temp; SET idle_session_timeout = 0; SET statement_timeout = 0";
    client.batch_execute(own).await?;
    Ok(client)
}
