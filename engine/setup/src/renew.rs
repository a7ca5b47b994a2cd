//! Completes the triggers of tables that version 0.2.0 has sharded (`sql/shard/renew.sql`).

use std::time::{Duration, Instant};

use tokio_postgres::Client;

use crate::error::{Error, Result};

const IS_INSTALLED: &str = "SELECT WHERE to_regclass('synapse.old_guards') IS NOT NULL";
/// No table that stays locked holds the others up.
const LEFT: &str = "SELECT relation, relation::regclass::text FROM synapse.old_guards ORDER BY random()";
/// The caller has other work too.
const TURN_MAX: Duration = Duration::from_secs(3);

/// Gives such tables their triggers for a few seconds. Returns the names of those that are left.
///
/// # Errors
/// PostgreSQL's own.
pub async fn renew_guards(client: &Client) -> Result<Vec<String>> {
    let (doing, began) = (|| Error::doing("put triggers on sharded tables"), Instant::now());
    if client.query_typed(IS_INSTALLED, &[]).await.map_err(doing())?.is_empty() {
        return Ok(Vec::new());
    }
    let tables = client.query_typed(LEFT, &[]).await.map_err(doing())?;
    for row in tables.iter().take_while(|_| began.elapsed() < TURN_MAX) {
        let table: u32 = row.get(0);
        let renewed = client.execute("SELECT synapse.renew_guards($1)", &[&table]).await;
        renewed.map_err(doing())?;
    }
    let left = client.query_typed(LEFT, &[]).await.map_err(doing())?;
    Ok(left.iter().map(|row| row.get(1)).collect())
}
