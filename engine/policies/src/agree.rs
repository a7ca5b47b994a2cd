//! How nodes agree on a table's settings: one node writes a setting, once every node has confirmed that it can be in
//! force there.

use std::sync::Arc;

use futures_util::future::try_join_all;
use synapse_engine_context::error::AskError;
use synapse_engine_context::messages::{Answer, Request};
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::{Epoch, NodeId};
use synapse_engine_links::peer_rpc::ask_one;

use super::set::SetError;

/// The kinds of settings that a table has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
pub enum Setting {
    /// Its conflict policy.
    #[strum(to_string = "policy")]
    Policy,
    /// The rule for its foreign keys.
    #[strum(to_string = "rule for foreign keys")]
    ForeignKeys,
}

/// Has the node whose name sorts first write a setting. That node gets `request`; if it is this node, `give` is run
/// instead.
pub(super) async fn by_the_first(
    shared: &Arc<Shared>,
    setting: Setting,
    request: Request,
    give: impl Future<Output = Result<Epoch, SetError>>,
) -> Result<Epoch, SetError> {
    all_linked(shared, setting)?;
    let first = first(shared);
    if first == shared.me.node {
        return give.await;
    }
    match ask_one(shared, first, request).await {
        Ok(Answer::PolicySet { epoch }) => Ok(Epoch(epoch)),
        Ok(Answer::PolicyRefused { why, hint }) => Err(SetError::Refused { node: first, why, hint }),
        Ok(_) => Err(AskError::unexpected_answer(first).into()),
        Err(error) => Err(error.into()),
    }
}

/// The node whose name sorts first. It assigns the epochs.
pub(super) fn first(shared: &Shared) -> NodeId {
    shared.nodes().into_iter().next().unwrap_or(shared.me.node)
}

/// The answer that the node whose name sorts first gives to the node that asked it.
pub fn given(given: Result<Epoch, SetError>) -> Answer {
    match given {
        Ok(Epoch(epoch)) => Answer::PolicySet { epoch },
        Err(error) => Answer::PolicyRefused {
            why: error.to_string(),
            hint: error.hint().map(str::to_owned),
        },
    }
}

/// Asks every node whether anything prevents the setting.
///
/// # Errors
/// [`SetError::Problems`] if anything does; another error if not all nodes could be asked.
pub(super) async fn nothing_in_the_way(
    shared: &Arc<Shared>,
    setting: Setting,
    request: &Request,
) -> Result<(), SetError> {
    all_linked(shared, setting)?;
    let check = |node: NodeId| async move {
        let Answer::Problems(problems) = ask_one(shared, node, request.clone()).await? else {
            return Err(AskError::unexpected_answer(node));
        };
        Ok((node, problems))
    };
    let answers = try_join_all(shared.nodes().into_iter().map(check)).await?;
    match told_once(answers) {
        problems if problems.is_empty() => Ok(()),
        problems => Err(SetError::Problems { setting, problems }),
    }
}

/// Merges equal problems of several nodes into one line, which begins with the names of these nodes.
fn told_once(answers: Vec<(NodeId, Vec<String>)>) -> Vec<String> {
    let mut told: Vec<(String, Vec<NodeId>)> = Vec::new();
    for (node, problems) in answers {
        for why in problems {
            match told.iter_mut().find(|(known, _)| *known == why) {
                Some((_, nodes)) => nodes.push(node),
                None => told.push((why, vec![node])),
            }
        }
    }
    let line = |(why, nodes): (String, Vec<NodeId>)| {
        let nodes: Vec<&str> = nodes.iter().map(NodeId::as_str).collect();
        format!("{}: {why}", nodes.join(", "))
    };
    told.into_iter().map(line).collect()
}

fn all_linked(shared: &Shared, setting: Setting) -> Result<(), SetError> {
    let linked = shared.peers().values().filter(|peer| peer.link.is_some()).count();
    let configured = shared.peers_expected();
    match linked < configured {
        true => Err(SetError::Missing {
            setting,
            linked,
            configured,
        }),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests;
