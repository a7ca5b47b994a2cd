//! Which nodes go together and in which order, and how many may. Nothing here asks a daemon.

use std::num::NonZeroUsize;
use std::time::Duration;

use clap::{Args, ValueEnum};

#[derive(Args)]
pub(super) struct Order {
    /// Which nodes go first
    #[arg(long, value_enum, default_value = "rolling")]
    strategy: Strategy,
    /// How many nodes go at once. Refused if the cell would lose its majority, or the writer its quorum
    #[arg(long, value_name = "COUNT", default_value = "1")]
    batch: NonZeroUsize,
    /// Let the first node, or with blue-green the new writer, serve for this time, and check it again, before the
    /// others follow
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    pub(super) canary: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Strategy {
    /// One batch after the other, and the writer last
    Rolling,
    /// All nodes but the writer. Then one of them writes, while the old writer is untouched as the way back
    BlueGreen,
}

/// What a node does when the upgrade begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Writes,
    CanWrite,
    CannotWrite,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// These nodes are drained, upgraded, checked and resumed together.
    Batch(Vec<String>),
    /// An upgraded node serves for a while, and is checked again.
    Canary(String),
    /// The writer moves to an upgraded node, which is then the canary.
    Switchover { from: String, to: String },
}

/// What has to go on while a batch is down.
pub(super) struct Limits {
    /// How many members the cell has.
    pub(super) members: usize,
    /// How many nodes a commit waits for. `None` if it waits for no other.
    pub(super) quorum: Option<usize>,
    /// The voters of the metadata log, in all cells.
    pub(super) voters: Vec<String>,
}

impl Order {
    /// The writer comes last and alone, so that it moves once.
    pub(super) fn stages(&self, nodes: &[(String, Role)]) -> Vec<Stage> {
        let writers = Vec::from_iter(nodes.iter().filter(|(_, role)| *role == Role::Writes));
        let mut others = Vec::from_iter(nodes.iter().filter(|(_, role)| *role != Role::Writes));
        let mut switchover = None;
        if self.strategy == Strategy::BlueGreen {
            // The next writer is in the last batch. If it fails, the way back begins with it.
            others.sort_by_key(|(_, role)| *role == Role::CanWrite);
            if let (Some((from, _)), Some((to, Role::CanWrite))) = (writers.first().copied(), others.last().copied()) {
                let (from, to) = (from.clone(), to.clone());
                switchover = Some(Stage::Switchover { from, to });
            }
        }
        let others: Vec<String> = others.iter().map(|(node, _)| node.clone()).collect();
        let has_canary = self.strategy == Strategy::Rolling && self.canary.is_some();
        let (alone, together) = others.split_at(usize::from(has_canary).min(others.len()));
        let batches = alone.chunks(1).chain(together.chunks(self.batch.get()));
        let mut stages: Vec<Stage> = batches.map(|nodes| Stage::Batch(nodes.to_vec())).collect();
        stages.extend(switchover);
        stages.extend(writers.iter().map(|(node, _)| Stage::Batch(vec![node.clone()])));
        let first = stages.first().and_then(|stage| stage.nodes().first());
        if let Some(canary) = first.filter(|_| has_canary).cloned() {
            stages.insert(1, Stage::Canary(canary));
        }
        stages
    }

    /// Why these stages must not be run.
    pub(super) fn obstacle(&self, stages: &[Stage], limits: &Limits) -> Option<String> {
        let switches = stages.iter().any(|stage| matches!(stage, Stage::Switchover { .. }));
        if self.strategy == Strategy::BlueGreen && !switches {
            let why = "blue-green needs the writer among the nodes, and another node that can write; hint: `synapsectl \
                       writer show` says which can, or use --strategy rolling";
            return Some(why.to_owned());
        }
        stages.iter().find_map(|stage| limits.exceeded_by(stage.nodes()))
    }
}

impl Stage {
    /// The nodes that it takes down.
    pub(super) fn nodes(&self) -> &[String] {
        match self {
            Stage::Batch(nodes) => nodes,
            Stage::Canary(_) | Stage::Switchover { .. } => &[],
        }
    }

    /// The nodes that it is about, for people.
    pub(super) fn subject(&self) -> String {
        match self {
            Stage::Batch(nodes) => nodes.join(", "),
            Stage::Canary(node) | Stage::Switchover { to: node, .. } => node.clone(),
        }
    }
}

impl Limits {
    /// One node may always go: there is no smaller step.
    fn exceeded_by(&self, batch: &[String]) -> Option<String> {
        if batch.len() < 2 {
            return None;
        }
        let (members, left) = (self.members, self.members.saturating_sub(batch.len()));
        let (voters, votes) = (
            self.voters.len(),
            self.voters.iter().filter(|it| !batch.contains(it)).count(),
        );
        let lost = if 2 * left <= members {
            format!("{left} of {members} members, which is no majority")
        } else if let Some(quorum) = self.quorum.filter(|quorum| left < *quorum) {
            format!("{left} of {members} members, and the writer's quorum is {quorum}")
        } else if voters > 0 && 2 * votes <= voters {
            format!("{votes} of the {voters} voters of the metadata log, which is no majority")
        } else {
            return None;
        };
        Some(format!(
            "{} at once would leave {lost}; hint: lower --batch",
            batch.join(", ")
        ))
    }
}

/// The stages to undo after a failure, in their order. `begun` ends with the one that has failed. Without a command
/// for a rollback, the way ends when the old writer writes again: the upgraded nodes have passed their checks.
pub(super) fn way_back<'a>(begun: &'a [Stage], rollback: Option<&str>) -> Vec<&'a Stage> {
    let mut back = Vec::new();
    for stage in begun.iter().rev() {
        back.push(stage);
        if rollback.is_none() && matches!(stage, Stage::Switchover { .. }) {
            break;
        }
    }
    back
}

#[cfg(test)]
mod tests;
