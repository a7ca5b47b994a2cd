//! When, and by which node's transaction, rows were last written.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use synapse_engine_context::error::AskError;
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::{Answer, Request, RowKey, TablePart, WrittenAt};
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::NodeId;
use synapse_engine_links::peer_rpc::ask;
use synapse_engine_statements::ORIGIN_PREFIX;
use tokio::sync::mpsc;
use tokio_postgres::Row;

use super::statement;
use crate::verify::collect::in_requests;
use crate::verify::read::{by_column, give, key, key_width, parameters, tables_with};

/// Asks `node` when these rows were written. Rows that it does not have are left out.
pub(super) async fn collect(
    shared: &Arc<Shared>,
    node: NodeId,
    part: &TablePart,
    keys: &[RowKey],
) -> Result<BTreeMap<RowKey, WrittenAt>, AskError> {
    let mut written = BTreeMap::new();
    for keys in in_requests(keys) {
        let request = Request::Written {
            part: part.clone(),
            keys: keys.to_vec(),
        };
        let mut asked = ask(shared, node, request).await?;
        while let Some(answer) = asked.next().await? {
            let Answer::Written(more) = answer else {
                return Err(AskError::unexpected_answer(node));
            };
            written.extend(more);
        }
    }
    Ok(written)
}

/// Sends to `parts` when the rows with these keys were written, as this node's server knows it.
pub fn written<'a>(
    shared: &'a Shared,
    part: &'a TablePart,
    keys: &'a [RowKey],
    parts: &'a mpsc::Sender<Answer>,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let sql = statement::written(part, &tables_with(shared, part).await?.catalog);
        let columns = by_column(part, keys)?;
        let me = shared.me.node;
        let width = key_width(part);
        let read = |row: &Row| {
            let origin: Option<&str> = row.try_get(width + 1)?;
            let written = WrittenAt {
                micros: row.try_get(width)?,
                by: origin.and_then(author).unwrap_or(me),
            };
            Ok((key(row, width)?, written))
        };
        give(shared, part, &sql, &parameters(&columns), parts, read, Answer::Written).await
    })
}

/// The node that a daemon's replication origin names: `synapse_<node>_<incarnation>`.
fn author(origin: &str) -> Option<NodeId> {
    let (node, _) = origin.strip_prefix(ORIGIN_PREFIX)?.rsplit_once('_')?;
    node.parse().ok()
}

#[cfg(test)]
mod tests;
