//! Makes a change of all cells. Only an endpoint carries one, and the daemon has no password for an endpoint.

use anyhow::{Context, anyhow};
use synapse_bin_console::explain;
use synapse_wal_client::Dsn;
use tokio_postgres::error::SqlState;

use crate::rows::connect;

const NEEDS_OWNER: &str = "with several cells this goes through an endpoint; --dsn names one, and the tables' owner";

/// Runs the statements as one transaction. Their strings are written as the standard says.
///
/// # Errors
/// With the server's words. Nothing is changed then, unless the connection was lost in the commit.
pub async fn change_all_cells(endpoint: &Dsn, statements: &str) -> anyhow::Result<()> {
    let connected = connect(endpoint).await;
    let client = connected.map_err(|error| anyhow!("{}; hint: {NEEDS_OWNER}", explain(&error)))?;
    let settings = "SET standard_conforming_strings = on; SET lock_timeout = '10s'";
    client.batch_execute(settings).await.context("cannot begin")?;
    let Err(error) = client.batch_execute(statements).await else {
        return Ok(());
    };
    let Some(said) = error.as_db_error() else {
        return Err(error).context("it is not known whether the change was made; `synapsectl table list` shows it");
    };
    let is_denied = *said.code() == SqlState::INSUFFICIENT_PRIVILEGE;
    let hint = said.hint().or(is_denied.then_some(NEEDS_OWNER));
    let hint = hint.map(|hint| format!("; hint: {hint}"));
    Err(anyhow!("{}{}", said.message(), hint.unwrap_or_default()))
}
