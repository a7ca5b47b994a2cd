//! The law **a repair logs all that it overwrites**. A comparison has only a summary of each long value.

use std::sync::Arc;

use synapse_engine_context::error::{AskError, Error};
use synapse_engine_context::messages::{Answer, Request, RowValues, TablePart};
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::NodeId;
use synapse_engine_links::peer_rpc::ask_one;

use crate::verify::read::is_summary;

/// Gives this row of `node` the text of each long value that the row after the repair does not have.
pub(super) async fn complete(
    shared: &Arc<Shared>,
    node: NodeId,
    part: &TablePart,
    row: &mut RowValues,
    after: Option<&RowValues>,
) -> Result<(), Error> {
    let is_lost = |at: &usize| {
        let digest = &row.digests[*at];
        is_summary(&row.columns[*at], digest) && after.is_none_or(|after| after.digests[*at] != *digest)
    };
    let lost = Vec::from_iter((0..row.columns.len()).filter(is_lost));
    if lost.is_empty() {
        return Ok(());
    }
    let key = row.key.iter().map(|text| text.as_bytes().to_vec());
    let request = Request::RowTexts {
        schema: part.schema.clone(),
        table: part.table.clone(),
        key: part.key.iter().cloned().zip(key).collect(),
        columns: lost.iter().map(|at| part.columns[*at].clone()).collect(),
        known: None,
    };
    let Answer::RowTexts(texts) = ask_one(shared, node, request).await? else {
        return Err(AskError::unexpected_answer(node).into());
    };
    let texts = texts.ok_or_else(|| Error::TryAgain(format!("a row of {node} was deleted during the repair")))?;
    for (at, text) in lost.into_iter().zip(texts) {
        row.columns[at] = serde_json::Value::from(text.as_deref().map(String::from_utf8_lossy)).to_string();
    }
    Ok(())
}
