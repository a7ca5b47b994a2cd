//! The order of an upgrade, and what "healthy" means during it.

use anyhow::ensure;
use serde::Serialize;
use serde_json::Value;
use synapse_bin_console::columns::{aligned, row};

use crate::api::{PATIENCE, Reach};
use crate::exit::{Exit, Failure};
use crate::writer::Overview;

#[derive(Serialize)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    pub(super) obstacles: Vec<String>,
    /// The nodes that could be the writer.
    #[serde(skip)]
    fit: Vec<String>,
}

#[derive(Serialize)]
pub(super) struct Step {
    pub(super) node: String,
    version: String,
    pg_version: String,
    writer: bool,
    /// Why it cannot be the writer.
    unfit: Option<String>,
}

impl Plan {
    /// The writer comes last, so that it moves once.
    pub(super) fn make(reach: &Reach, only: &[String]) -> anyhow::Result<Plan> {
        let (overview, obstacles) = look(reach, None)?;
        if let Some(node) = only.iter().find(|node| !overview.nodes.contains_key(*node)) {
            return Err(Failure::new(Exit::Usage, format!("{node} is no member")).into());
        }
        let mut plan = Plan {
            steps: Vec::new(),
            obstacles,
            fit: Vec::new(),
        };
        for (node, it) in overview.nodes.into_iter().filter_map(|(node, it)| Some((node, it?))) {
            plan.fit.extend(it.unfit.is_none().then(|| node.clone()));
            if only.is_empty() || only.contains(&node) {
                plan.steps.push(Step {
                    node,
                    version: it.version,
                    pg_version: it.pg_version,
                    writer: it.writes,
                    unfit: it.unfit,
                });
            }
        }
        plan.steps.sort_by_key(|step| step.writer);
        if plan.fit.len() < 2 && plan.steps.iter().any(|step| step.writer) {
            plan.obstacles.push(
                "no other node can take over from the writer; hint: `synapsectl writer show` says why".to_owned(),
            );
        }
        Ok(plan)
    }

    /// Fails unless the cluster is as well as it was at the start, but for one node that is drained.
    pub(super) fn still_holds(&self, reach: &Reach, drained: Option<&str>) -> anyhow::Result<()> {
        let (overview, mut obstacles) = look(reach, drained)?;
        let unfit = |node: &String| {
            Some(format!(
                "{node}: {}",
                overview.nodes.get(node)?.as_ref()?.unfit.as_ref()?
            ))
        };
        obstacles.extend(
            self.fit
                .iter()
                .filter(|node| Some(node.as_str()) != drained)
                .filter_map(unfit),
        );
        ensure!(obstacles.is_empty(), obstacles.join("; "));
        Ok(())
    }

    pub(super) fn text(&self) -> String {
        let mut rows = vec![row(["STEP", "NODE", "SYNAPSED", "POSTGRESQL", "NOTE"])];
        for (number, it) in (1..).zip(&self.steps) {
            rows.push(row([
                &format!("{number}"),
                &it.node,
                &it.version,
                &it.pg_version,
                &match &it.unfit {
                    _ if it.writer => "the writer; it hands over first".to_owned(),
                    Some(why) => format!("cannot write: {why}"),
                    None => "-".to_owned(),
                },
            ]));
        }
        self.obstacles
            .iter()
            .fold(aligned(&rows), |text, obstacle| text + "IN THE WAY: " + obstacle + "\n")
    }
}

/// Healthy: every member answers, replication flows between all of them, none is drained, and one writes.
fn look(reach: &Reach, drained: Option<&str>) -> anyhow::Result<(Overview, Vec<String>)> {
    let (overview, _) = reach.ask::<Overview>("/v1/writer", PATIENCE)?;
    let silent = overview.nodes.iter().filter(|(_, standing)| standing.is_none());
    let mut obstacles: Vec<String> = silent.map(|(node, _)| format!("{node} does not answer")).collect();
    if obstacles.is_empty() {
        let (waited, _) = reach.ask::<Value>("/v1/wait?timeout_ms=20000", PATIENCE)?;
        obstacles.extend(
            (waited["done"] != true).then(|| waited["detail"].as_str().unwrap_or("replication is behind").to_owned()),
        );
    }
    let (view, _) = reach.ask::<Value>("/v1/members", PATIENCE)?;
    let members = view["members"].as_array().into_iter().flatten();
    let others = members
        .filter(|it| it["drained"] == true)
        .filter_map(|it| it["node"].as_str())
        .filter(|node| Some(*node) != drained);
    obstacles.extend(others.map(|node| format!("{node} is drained; hint: synapsectl node resume {node}")));
    obstacles.extend((overview.writer.is_some() && !overview.has_writer()).then(|| "no node is the writer".to_owned()));
    Ok((overview, obstacles))
}
