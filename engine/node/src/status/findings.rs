//! The problems and warnings of the whole cluster in the order in which an operator needs them: each cause first, and
//! below it what only follows from it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use synapse_engine_identity::CellName;

use super::Status;
use super::outages::outages;

/// A problem or a warning.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub(crate) struct Finding {
    pub(super) severity: Severity,
    /// What is wrong. If other nodes report it, it begins with their names.
    pub(super) what: String,
    /// What to do about it.
    pub(super) hint: Option<String>,
    /// The cell that is down, if this says so.
    pub(super) cell: Option<CellName>,
    /// Other problems and warnings that follow from this one.
    pub(super) effects: Vec<String>,
}

/// A problem blocks something now. A warning says what will be blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum Severity {
    Problem,
    Warning,
}

/// The outage that explains a message while it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Cell(CellName),
    AnyCell,
}

/// The messages that an outage can explain. Each source of messages says so when the status is built.
#[derive(Debug, Default)]
pub(super) struct Causes(BTreeMap<String, Cause>);

impl Causes {
    /// Returns the messages.
    pub(super) fn explain(&mut self, cause: Cause, messages: impl IntoIterator<Item = String>) -> Vec<String> {
        let messages = Vec::from_iter(messages);
        self.0.extend(messages.iter().map(|it| (it.clone(), cause)));
        messages
    }
}

impl Finding {
    pub(super) fn new(severity: Severity, message: &str) -> Finding {
        let split = ["; hint: ", "\nhint: "].iter().filter_map(|it| message.split_once(it));
        let (what, hint) = split.min_by_key(|(what, _)| what.len()).unzip();
        Finding {
            severity,
            what: what.unwrap_or(message).to_owned(),
            hint: hint.map(str::to_owned),
            cell: None,
            effects: Vec::new(),
        }
    }
}

/// First the cells whose nodes are down, then what the nodes report, then the cells that have no writer for that reason
/// or another, and then the warnings.
pub(super) fn findings(status: &Status) -> Vec<Finding> {
    let (mut down, mut vacant) = outages(status);
    let (mut problems, mut warnings) = (Vec::new(), Vec::new());
    for (severity, message, nodes) in messages(status) {
        let mut finding = Finding::new(severity, message);
        if !nodes.is_empty() {
            finding.what = format!("on {}: {}", nodes.join(", "), finding.what);
        }
        let explains = |outage: &&mut Finding| match status.causes.0.get(message) {
            Some(Cause::Cell(cell)) => outage.cell == Some(*cell),
            Some(Cause::AnyCell) => outage.severity == Severity::Problem,
            None => false,
        };
        match (down.iter_mut().chain(&mut vacant).find(explains), severity) {
            (Some(outage), _) => outage.effects.push(finding.what),
            (None, Severity::Problem) => problems.push(finding),
            (None, Severity::Warning) => warnings.push(finding),
        }
    }
    let mut all = [down, problems, vacant, warnings].concat();
    all.sort_by_key(|it| it.severity == Severity::Warning);
    all
}

/// Each message once, with the other nodes that report it. This node's own have none.
fn messages(status: &Status) -> Vec<(Severity, &str, Vec<&str>)> {
    let own = [
        (Severity::Problem, &status.problems),
        (Severity::Warning, &status.warnings),
    ];
    let own = own.map(|(severity, messages)| (severity, messages, None));
    let of_peers = status
        .peers
        .iter()
        .map(|it| (Severity::Problem, &it.problems, Some(&*it.node)));
    let of_others = status
        .other_nodes
        .iter()
        .filter_map(|it| Some((it.node.as_str(), it.status.as_ref()?)));
    let of_others = of_others.flat_map(|(node, it)| {
        [
            (Severity::Problem, &it.problems, Some(node)),
            (Severity::Warning, &it.warnings, Some(node)),
        ]
    });
    let mut all: Vec<(Severity, &str, Vec<&str>)> = Vec::new();
    for (severity, messages, node) in own.into_iter().chain(of_peers).chain(of_others) {
        for message in messages {
            // A message may speak of "this node", so only an effect of the same outage is the same as this node's own.
            let is_effect = status.causes.0.contains_key(message);
            match all
                .iter_mut()
                .find(|it| it.1 == message && (is_effect || !it.2.is_empty()))
            {
                Some((_, _, nodes)) => nodes.extend(node.filter(|_| !nodes.is_empty())),
                None => all.push((severity, message, Vec::from_iter(node))),
            }
        }
    }
    all
}

#[cfg(test)]
mod tests;
