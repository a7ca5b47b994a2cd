//! Decides whether a wait is over: a pure function of what the nodes reported.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use synapse_engine_identity::{NodeId, Origin, VersionVector};
use synapse_wal_types::Lsn;

/// What one node reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    pub applied: VersionVector,
    /// Whether everything that was asked for is applied, and no re-check is pending.
    pub settled: bool,
    /// What is blocked and needs an operator.
    pub stands: Option<String>,
}

/// How far a node is behind a peer's stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Behind {
    pub node: NodeId,
    pub peer: NodeId,
    /// Bytes of the peer's WAL that the node has not applied.
    pub bytes: u64,
}

/// The state of a wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every node has applied all.
    Done,
    /// Something is blocked until an operator acts.
    Stands {
        /// The reason in words.
        detail: String,
        /// Which node has not applied what.
        behind: Vec<Behind>,
    },
    /// It is still in progress.
    NotYet {
        /// The reason in words.
        detail: String,
        /// Which node has not applied what.
        behind: Vec<Behind>,
    },
}

/// Judges by the nodes' commit positions (`all_known` says whether every node's is there), by what the answering nodes
/// have applied, and by what the silent ones had applied when they last reported.
pub(crate) fn judge(
    positions: &BTreeMap<NodeId, (Origin, Lsn)>,
    all_known: bool,
    reports: &BTreeMap<NodeId, Report>,
    silent: &BTreeMap<NodeId, VersionVector>,
) -> Verdict {
    let answered = reports.iter().map(|(node, report)| (node, &report.applied));
    let behind = behind(positions, answered.chain(silent));
    if let Some(detail) = reports.values().find_map(|report| report.stands.clone()) {
        return Verdict::Stands { detail, behind };
    }
    if !silent.is_empty() {
        return Verdict::NotYet {
            detail: format!("{} cannot be reached", names(silent.keys())),
            behind,
        };
    }
    if !all_known {
        let detail = match positions.is_empty() {
            true => "no node has said yet what it has committed".to_owned(),
            false => format!("only {} could be asked what it had committed", names(positions.keys())),
        };
        return Verdict::NotYet { detail, behind };
    }
    let unsettled = reports
        .iter()
        .filter(|(_, report)| !report.settled)
        .map(|(node, _)| node);
    let unsettled: Vec<&NodeId> = unsettled.collect();
    if unsettled.is_empty() && behind.is_empty() {
        return Verdict::Done;
    }
    Verdict::NotYet {
        detail: format!("{} has not applied everything", names(unsettled)),
        behind,
    }
}

fn behind<'a>(
    positions: &BTreeMap<NodeId, (Origin, Lsn)>,
    applied: impl Iterator<Item = (&'a NodeId, &'a VersionVector)>,
) -> Vec<Behind> {
    let mut behind = Vec::new();
    for (node, applied) in applied {
        for (peer, (origin, lsn)) in positions {
            let bytes = lsn.bytes_since(applied.get(*origin));
            if peer != node && bytes > 0 {
                behind.push(Behind {
                    node: *node,
                    peer: *peer,
                    bytes,
                });
            }
        }
    }
    behind
}

fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    let names: Vec<&str> = nodes.into_iter().map(NodeId::as_str).collect();
    if names.is_empty() {
        "none".to_owned()
    } else {
        names.join(", ")
    }
}

#[cfg(test)]
mod tests;
