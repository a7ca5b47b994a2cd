//! The plan of an upgrade, and what "healthy" means during it.

use anyhow::ensure;
use serde::Serialize;
use serde_json::Value;
use synapse_bin_console::columns::{aligned, row};

use super::Nodes;
use super::order::{Limits, Order, Role, Stage};
use crate::api::Reach;
use crate::cells::Way;
use crate::exit::{Exit, Failure};
use crate::writer::Overview;

/// That of all cells.
#[derive(Default, Serialize)]
pub(super) struct Plans {
    steps: Vec<Step>,
    pub(super) obstacles: Vec<String>,
    #[serde(skip)]
    pub(super) cells: Vec<(Way, Plan)>,
}

/// That of one cell.
pub(super) struct Plan {
    steps: Vec<Step>,
    obstacles: Vec<String>,
    pub(super) stages: Vec<Stage>,
    /// The nodes that could be the writer.
    fit: Vec<String>,
}

#[derive(Serialize)]
struct Step {
    /// Nodes with the same number go together.
    batch: usize,
    node: String,
    version: String,
    pg_version: String,
    writer: bool,
    /// Why it cannot be the writer.
    unfit: Option<String>,
}

impl Plans {
    /// `main` comes last, because every client needs it.
    pub(super) fn make(reach: &Reach, Nodes { only, cells, order }: &Nodes) -> anyhow::Result<Plans> {
        let (mut ways, mut all) = (cells.ways(reach)?, Plans::default());
        let has = |way: &Way, node: &String| way.nodes.iter().any(|it| it.as_str() == node);
        if let Some(node) = only.iter().find(|node| !ways.iter().any(|way| has(way, node))) {
            return Err(Failure::new(Exit::Usage, format!("{node} is no member")).into());
        }
        ways.retain(|way| only.is_empty() || only.iter().any(|node| has(way, node)));
        ways.sort_by_key(|way| way.cell.is_main());
        let are_several = ways.len() > 1;
        for way in ways {
            let (mut plan, before) = (
                Plan::make(&way.reach, only, order)?,
                all.steps.last().map_or(0, |it| it.batch),
            );
            all.steps.extend(plan.steps.drain(..).map(|it| Step {
                batch: before + it.batch,
                ..it
            }));
            let place = if are_several {
                format!("in cell {}: ", way.cell)
            } else {
                String::new()
            };
            let is_blocked = !plan.obstacles.is_empty();
            all.obstacles
                .extend(plan.obstacles.drain(..).map(|it| format!("{place}{it}")));
            if are_several && way.nodes.len() == 1 && is_blocked {
                all.obstacles.push(format!(
                    "{place}it has one node; hint: restart that by hand, and name the other cells with --cell"
                ));
            }
            all.cells.push((way, plan));
        }
        Ok(all)
    }

    pub(super) fn text(&self) -> String {
        let mut rows = vec![row(["STEP", "NODE", "SYNAPSED", "POSTGRESQL", "NOTE"])];
        for it in &self.steps {
            let takes_over = |stage: &Stage| matches!(stage, Stage::Switchover { to, .. } if *to == it.node);
            rows.push(row([
                &it.batch.to_string(),
                &it.node,
                &it.version,
                &it.pg_version,
                &match &it.unfit {
                    _ if it.writer => "the writer; it hands over first".to_owned(),
                    Some(why) => format!("cannot write: {why}"),
                    None if self.cells.iter().flat_map(|(_, plan)| &plan.stages).any(takes_over) => {
                        "the next writer, and the canary".to_owned()
                    }
                    None => "-".to_owned(),
                },
            ]));
        }
        self.obstacles
            .iter()
            .fold(aligned(&rows), |text, obstacle| text + "IN THE WAY: " + obstacle + "\n")
    }
}

impl Plan {
    fn make(reach: &Reach, only: &[String], order: &Order) -> anyhow::Result<Plan> {
        let (overview, mut obstacles) = look(reach, &[])?;
        let (mut fit, mut chosen) = (Vec::new(), Vec::new());
        for (node, it) in &overview.nodes {
            let Some(it) = it else { continue };
            fit.extend(it.unfit.is_none().then(|| node.clone()));
            let role = match it.unfit {
                _ if it.writes => Role::Writes,
                None => Role::CanWrite,
                Some(_) => Role::CannotWrite,
            };
            if only.is_empty() || only.contains(node) {
                chosen.push((node.clone(), role));
            }
        }
        let stages = order.stages(&chosen);
        obstacles.extend(order.obstacle(&stages, &limits(reach, &overview)?));
        let mut plan = Plan {
            steps: steps(&stages, &overview),
            obstacles,
            stages,
            fit,
        };
        if plan.fit.len() < 2 && plan.steps.iter().any(|step| step.writer) {
            plan.obstacles.push(
                "no other node can take over from the writer; hint: `synapsectl writer show` says why".to_owned(),
            );
        }
        Ok(plan)
    }

    /// Fails unless the cluster is as well as it was at the start, but for the nodes that are drained.
    pub(super) fn still_holds(&self, reach: &Reach, drained: &[String]) -> anyhow::Result<()> {
        let (overview, mut obstacles) = look(reach, drained)?;
        let unfit = |node: &String| {
            let why = overview.nodes.get(node)?.as_ref()?.unfit.as_ref()?;
            // The restart may be what brings that setting in.
            (!why.ends_with("priority is 0")).then(|| format!("{node}: {why}"))
        };
        obstacles.extend(self.fit.iter().filter(|node| !drained.contains(node)).filter_map(unfit));
        ensure!(obstacles.is_empty(), obstacles.join("; "));
        Ok(())
    }
}

fn steps(stages: &[Stage], overview: &Overview) -> Vec<Step> {
    let batches = stages.iter().map(Stage::nodes).filter(|nodes| !nodes.is_empty());
    let mut steps = Vec::new();
    for (batch, nodes) in (1..).zip(batches) {
        steps.extend(nodes.iter().filter_map(|node| {
            let it = overview.nodes.get(node)?.as_ref()?;
            Some(Step {
                batch,
                node: node.clone(),
                version: it.version.clone(),
                pg_version: it.pg_version.clone(),
                writer: it.writes,
                unfit: it.unfit.clone(),
            })
        }));
    }
    steps
}

fn limits(reach: &Reach, overview: &Overview) -> anyhow::Result<Limits> {
    let (log, _) = reach.ask::<Value>("/v1/raft")?;
    let voters = log["voters"].as_array().into_iter().flatten();
    // The incarnation follows a voter's name.
    let names = voters.filter_map(|voter| voter.as_str()?.split(':').next());
    Ok(Limits {
        members: overview.nodes.len(),
        quorum: overview.writer.as_ref().and_then(|writer| writer.quorum),
        voters: names.map(str::to_owned).collect(),
    })
}

/// Fails unless this node is the writer.
pub(super) fn still_writes(reach: &Reach, node: &str) -> anyhow::Result<()> {
    let (overview, _) = reach.ask::<Overview>("/v1/writer")?;
    let standing = overview.nodes.get(node).and_then(Option::as_ref);
    ensure!(standing.is_some_and(|it| it.writes), "it is not the writer any more");
    Ok(())
}

/// Healthy: every member answers, replication flows between all of them, none is drained, and one writes.
fn look(reach: &Reach, drained: &[String]) -> anyhow::Result<(Overview, Vec<String>)> {
    let (overview, _) = reach.ask::<Overview>("/v1/writer")?;
    let silent = overview.nodes.iter().filter(|(_, standing)| standing.is_none());
    let mut obstacles: Vec<String> = silent.map(|(node, _)| format!("{node} does not answer")).collect();
    if obstacles.is_empty() {
        let (waited, _) = reach.ask::<Value>("/v1/wait?timeout_ms=20000")?;
        obstacles.extend(
            (waited["done"] != true).then(|| waited["detail"].as_str().unwrap_or("replication is behind").to_owned()),
        );
    }
    let (view, _) = reach.ask::<Value>("/v1/members")?;
    let members = view["members"].as_array().into_iter().flatten();
    let others = members
        .filter(|it| it["drained"] == true)
        .filter_map(|it| it["node"].as_str())
        .filter(|node| drained.iter().all(|it| it != node));
    obstacles.extend(others.map(|node| format!("{node} is drained; hint: synapsectl node resume {node} --via {node}")));
    obstacles.extend((overview.writer.is_some() && !overview.has_writer()).then(|| "no node is the writer".to_owned()));
    Ok((overview, obstacles))
}
