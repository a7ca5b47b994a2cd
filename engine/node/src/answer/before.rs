//! Reads a row as an update has found it, for a node that cannot get its values from the update's origin.

use synapse_engine_context::error::Error;
use synapse_engine_context::messages::RowBefore;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_plan::row_with_key;
use synapse_engine_statements::{Texts, Until, see_names};

use super::another::is_replaced;
use super::applied::{missing, now};
use super::texts::{all_captured, columns_of, own_or_displaced, tables_with, until_visible, with_key};

/// The asker may be this node's own applier, which holds locks that a queued `ALTER TABLE` waits for.
const LOCK_TIMEOUT: &str = "SET lock_timeout = '2s'";

/// `None` if a transaction that the update had not seen has replaced the values, or if the update is applied.
pub(super) async fn row(shared: &Shared, wanted: &RowBefore) -> Result<Option<Texts>, Error> {
    let (applied, rechecks) = now(shared);
    if applied.get(wanted.origin) > wanted.seen.get(wanted.origin) {
        return Ok(None);
    }
    if rechecks || shared.is_in_doubt() || !missing(shared, &wanted.seen, &applied).is_empty() {
        return Err(Error::TryAgain("it has not caught up".to_owned()));
    }
    let directory = tables_with(shared, &wanted.table).await?;
    let (table, columns) = columns_of(&directory, &wanted.table)?;
    let key = with_key(table, &wanted.key);
    let key = key.row();
    let client = sql::connect(shared, "values").await?;
    client.batch_execute(LOCK_TIMEOUT).await?;
    see_names(&client, table, Until::Disconnect).await?;
    until_visible(shared, &client).await?;
    let texts = own_or_displaced(&client, table, &key, &columns).await?;
    // Also without a row: the update may have just moved it. The asker's next question counts only once capture knows that.
    let kernel = all_captured(shared, &client).await?;
    let Some(texts) = texts else {
        return Ok(None);
    };
    let row = row_with_key(table, |column| key[usize::from(column.0)]);
    let is_replaced = is_replaced(shared, &kernel, (row, &columns), &wanted.seen).await?;
    Ok((!is_replaced).then_some(texts))
}
