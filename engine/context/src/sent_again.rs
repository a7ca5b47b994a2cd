//! The message by which capture knows a transaction in which the daemon sends values of a row once more.
//!
//! Such a transaction changes nothing here, and must undo nothing elsewhere. So peers get only the columns that the
//! message names, and it counts as no write.

use serde::{Deserialize, Serialize};
use tokio_postgres::Client;

use crate::error::Error;
use crate::shared::Shared;

/// Follows the node's secret prefix, so that no application can keep its columns from the peers.
const SUFFIX: &str = ":again";

/// The first item of a transaction that sends values again.
#[derive(Debug, Serialize, Deserialize)]
pub struct SentAgain {
    /// The columns that peers get: the key, and those whose values are sent.
    pub columns: Vec<String>,
}

impl SentAgain {
    /// Writes the message into the open transaction, which has written nothing yet.
    pub async fn announce(&self, shared: &Shared, client: &Client) -> Result<(), Error> {
        let prefix = format!("{}{SUFFIX}", shared.prefix);
        let content = serde_json::to_string(self).expect("names always encode");
        let sql = "SELECT pg_catalog.pg_logical_emit_message(true, $1::text, $2::text)";
        client.execute(sql, &[&prefix, &content]).await?;
        Ok(())
    }

    /// Reads a message of the stream. `None` if it is another one.
    pub fn read(shared: &Shared, prefix: &str, content: &[u8]) -> Option<SentAgain> {
        if prefix.strip_suffix(SUFFIX)? != shared.prefix {
            return None;
        }
        serde_json::from_slice(content)
            .inspect_err(|error| {
                tracing::warn!(%error, "cannot read which columns a transaction sends again; replicating all of them");
            })
            .ok()
    }
}
