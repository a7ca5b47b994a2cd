//! The law **no restore takes a copy that is under way for the cell's rows**. The database itself says when it is one.

use synapse_engine_context::error::Error;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

/// Before the first row is deleted or copied.
pub(super) async fn ends(client: &Client) -> Result<(), Error> {
    note(client, "UPDATE synapse.node SET is_whole = false WHERE is_whole").await
}

/// When all tables are of one moment again.
pub(super) async fn begins(client: &Client) -> Result<(), Error> {
    note(client, "UPDATE synapse.node SET is_whole = true WHERE NOT is_whole").await
}

async fn note(client: &Client, sql: &str) -> Result<(), Error> {
    client.batch_execute(sql).await.map_err(|error| match error.code() {
        Some(&SqlState::UNDEFINED_COLUMN) => Error::Refused(
            "the schema synapse is too old for a copy; hint: run the administrator's script on this node".to_owned(),
        ),
        Some(_) | None => error.into(),
    })
}
