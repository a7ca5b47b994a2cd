//! Asks a member for what only its server has. No copy would bring that.

use std::sync::Arc;

use synapse_engine_context::error::AskError;
use synapse_engine_context::messages::{Answer, Request, UNKNOWN_REQUEST};
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::NodeId;
use synapse_engine_links::peer_rpc::ask_one;

/// One sentence for each such thing, with the way out.
///
/// # Errors
/// When the node does not answer.
pub async fn only_on(shared: &Arc<Shared>, node: NodeId) -> Result<Vec<String>, AskError> {
    match ask_one(shared, node, Request::OnlyHere).await {
        Ok(Answer::Problems(things)) => Ok(things),
        Ok(_) => Err(AskError::unexpected_answer(node)),
        Err(AskError::Failed { why, .. }) if why.starts_with(UNKNOWN_REQUEST) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}
