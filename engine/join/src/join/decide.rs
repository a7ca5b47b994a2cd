//! Decides what a node begins with, from the state that every member reports.

use synapse_engine_context::messages::MemberStatus;
use synapse_engine_identity::NodeId;

/// How the node goes on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// The node begins with the rows that it has. `whole`: every row of the cluster is in a journal.
    Begin { whole: bool },
    /// The node is copied from `from`.
    Copy { from: NodeId },
    /// It cannot be decided yet.
    Wait { why: String },
    /// The node holds rows, and so does `other`: an operator decides whose rows are replaced.
    Refuse { other: NodeId },
}

/// Decides for `me`, one of `members` members. All others have answered. Every node decides from the same answers or
/// from later ones, and a node's answer changes in one direction only. So two nodes can never both begin with rows of
/// their own.
pub(crate) fn decide(
    me: NodeId,
    empty: bool,
    members: usize,
    others: &[(NodeId, MemberStatus)],
    wanted: Option<NodeId>,
) -> Decision {
    let mut joined = Vec::new();
    let mut holding = Vec::new();
    let mut whole = true;
    for (node, status) in others {
        match status {
            MemberStatus::Joined { whole_for } => {
                joined.push(*node);
                whole &= whole_for.is_some_and(|of| usize::try_from(of) == Ok(members));
            }
            MemberStatus::Copying => whole = false,
            MemberStatus::New { empty: true } => {}
            MemberStatus::New { empty: false } => {
                holding.push(*node);
                whole = false;
            }
        }
    }
    joined.sort_unstable();
    holding.sort_unstable();
    if !empty {
        return match joined.first().or(holding.first()) {
            Some(other) => Decision::Refuse { other: *other },
            None => Decision::Begin { whole: false },
        };
    }
    match wanted {
        Some(from) if joined.contains(&from) => Decision::Copy { from },
        Some(from) => Decision::Wait {
            why: format!("{from} is no member yet, and {me} is to be copied from it"),
        },
        None if whole => Decision::Begin { whole: true },
        None => match (joined.first(), holding.first()) {
            (Some(from), _) => Decision::Copy { from: *from },
            (None, Some(holder)) => Decision::Wait {
                why: format!("{holder} holds rows, and is no member yet"),
            },
            (None, None) => Decision::Wait {
                why: "another node is running its initial copy, and no member is linked".to_owned(),
            },
        },
    }
}

#[cfg(test)]
mod tests;
