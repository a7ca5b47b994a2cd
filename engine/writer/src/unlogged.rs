//! Empties a new writer's unlogged tables. Applications expect to lose such rows, but not that old ones return.

use synapse_engine_context::config::endpoint::Writes;
use synapse_engine_context::sql;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::local::Local;

const HAS_UNLOGGED: &str = "SELECT to_regproc('synapse.empty_unlogged') IS NOT NULL FROM pg_class \
    WHERE relpersistence = 'u' AND relkind = 'r' AND relnamespace <> 'synapse'::regnamespace LIMIT 1";

pub(crate) async fn empty(local: &Local) -> Result<(), Error> {
    if local.config.writes != Writes::One {
        return Ok(());
    }
    let Some(installed) = local.rows(HAS_UNLOGGED, &[]).await?.pop() else {
        return Ok(());
    };
    // Emptying may wait for locks, and logins must not wait with it.
    let session = sql::connect(&local.shared, "unlogged").await?;
    let key = [(&&local.shared.schema.key[..] as _, Type::BYTEA)];
    let accepts_key = session.query_typed_one("SELECT synapse.accepts_key($1)", &key);
    if !(installed.try_get(0)? && accepts_key.await?.try_get(0)?) {
        tracing::warn!("the unlogged tables of this new writer may have old rows; hint: synapsed --admin-script");
        return Ok(());
    }
    let emptied = session
        .query_typed_one("SELECT synapse.empty_unlogged($1)", &key)
        .await?;
    let tables: Vec<&str> = emptied.try_get(0)?;
    if !tables.is_empty() {
        tracing::info!(
            tables = tables.join(", "),
            "emptied the unlogged tables, as after a crash"
        );
    }
    Ok(())
}
