//! `upgrade`: goes through the cluster one batch of nodes at a time. The operator's command installs and restarts.

mod order;
mod plan;
mod shell;

use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use futures_util::future::join_all;
use serde::Serialize;
use serde_json::{Value, json};
use synapse_bin_console::{Output, narrate};
use synapse_wal_retry::{Failures, Schedule, any_error, retry};

use crate::api::Reach;
use crate::cells::Cells;
use crate::exit::{Exit, Failure};
use order::{Order, Stage, way_back};
use plan::{Plan, Plans, still_writes};

const RETRY_DELAY: Duration = Duration::from_millis(250);
const CANARY_INTERVAL: Duration = Duration::from_secs(1);

/// Restart or upgrade daemons or servers, one node or one batch at a time, and cell after cell
#[derive(Subcommand)]
pub(crate) enum Upgrade {
    /// Show the order of the nodes, and any obstacles. Exits with 1 if there are obstacles
    Plan(Nodes),
    /// Drain each node, run a command for it, check it, and resume it. Exits with 1 if a node has failed
    Run(Run),
}

#[derive(Args)]
pub(crate) struct Nodes {
    /// Only this node; may be repeated
    #[arg(long = "node", value_name = "NODE")]
    only: Vec<String>,
    #[command(flatten)]
    cells: Cells,
    #[command(flatten)]
    order: Order,
}

#[derive(Args)]
pub(crate) struct Run {
    #[command(flatten)]
    nodes: Nodes,
    /// The command that upgrades and restarts the node $NODE. `sh` runs it on this machine
    #[arg(long)]
    command: String,
    /// A command that checks $NODE before it gets clients again
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// The command that undoes the upgrade. After a failure it runs for that node, and then for the earlier ones
    #[arg(long, value_name = "COMMAND")]
    rollback: Option<String>,
    /// How long a node may take to be healthy again, and how long --check may take
    #[arg(long, default_value = "5m", value_parser = humantime::parse_duration)]
    timeout: Duration,
    /// Really run the upgrade
    #[arg(long)]
    confirm: bool,
}

#[derive(Default, Serialize)]
struct Report {
    upgraded: Vec<String>,
    rolled_back: Vec<String>,
    failures: Vec<String>,
}

impl Upgrade {
    pub(crate) async fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let (Upgrade::Plan(nodes) | Upgrade::Run(Run { nodes, .. })) = &self;
        let plans = Plans::make(reach, nodes)?;
        let Upgrade::Run(run) = self else {
            output.print(&plans, || plans.text())?;
            return Ok(Exit::of_check(plans.obstacles.is_empty()));
        };
        narrate(plans.text().trim_end());
        if !plans.obstacles.is_empty() || !run.confirm {
            let hint = if plans.obstacles.is_empty() {
                "add --confirm"
            } else {
                "resolve the listed obstacles first"
            };
            return Err(Failure::new(Exit::Refused, "nothing was changed").hint(hint).into());
        }
        let report = run.all(&plans).await;
        output.print(&report, || report.text())?;
        Ok(Exit::of_check(report.failures.is_empty()))
    }
}

impl Run {
    async fn all(&self, plans: &Plans) -> Report {
        let mut report = Report::default();
        for (done, (way, plan)) in plans.cells.iter().enumerate() {
            let has_begun = self.cell(&way.reach, plan, &mut report).await;
            if report.failures.is_empty() {
                continue;
            }
            // The first failure is the upgrade's own.
            for (way, plan) in plans.cells[..done].iter().rev() {
                if has_begun && self.rollback.is_some() && report.failures.len() == 1 {
                    self.roll_back(&way.reach, plan, &plan.stages, &mut report).await;
                }
            }
            break;
        }
        report
    }

    /// Returns whether its last stage has begun.
    async fn cell(&self, reach: &Reach, plan: &Plan, report: &mut Report) -> bool {
        let mut begun = Vec::new();
        for stage in &plan.stages {
            let done = async {
                stage.nodes().iter().try_for_each(|node| drain(reach, node))?;
                begun.push(stage.clone());
                self.perform(reach, plan, stage).await
            };
            if let Err(error) = done.await {
                let (subject, has_begun) = (stage.subject(), begun.last() == Some(stage));
                narrate(&format!("{subject} has failed: {error:#}"));
                report.failures.push(format!("{subject}: {error:#}"));
                if has_begun {
                    self.roll_back(reach, plan, &begun, report).await;
                }
                return has_begun;
            }
            report.upgraded.extend_from_slice(stage.nodes());
        }
        true
    }

    async fn perform(&self, reach: &Reach, plan: &Plan, stage: &Stage) -> anyhow::Result<()> {
        match stage {
            Stage::Batch(nodes) => {
                self.change(reach, plan, nodes, &self.command, self.check.as_deref())
                    .await
            }
            Stage::Canary(node) => self.observe(node, || plan.still_holds(reach, &[])).await,
            Stage::Switchover { to, .. } => {
                self.move_writer(reach, to).await?;
                self.retried(|| plan.still_holds(reach, &[])).await?;
                let look = || plan.still_holds(reach, &[]).and_then(|()| still_writes(reach, to));
                self.observe(to, look).await
            }
        }
    }

    async fn roll_back(&self, reach: &Reach, plan: &Plan, begun: &[Stage], report: &mut Report) {
        for stage in way_back(begun, self.rollback.as_deref()) {
            let undone = match stage {
                Stage::Canary(_) => Ok(()),
                Stage::Switchover { from, .. } => {
                    let moved = self.move_writer(reach, from).await;
                    moved.map_err(|error| {
                        format!("the writer has not moved back: {error:#}; hint: synapsectl writer move --to {from}")
                    })
                }
                Stage::Batch(nodes) => self.undo(reach, plan, nodes, report).await.map_err(|error| {
                    let stays = |node: &String| {
                        format!("{node} stays drained: {error:#}; when it is well: synapsectl node resume {node} --via {node}")
                    };
                    Vec::from_iter(nodes.iter().map(stays)).join("; ")
                }),
            };
            if let Err(failure) = undone {
                return report.failures.push(failure);
            }
            report.upgraded.retain(|node| !stage.nodes().contains(node));
            report.rolled_back.extend_from_slice(stage.nodes());
        }
    }

    async fn undo(&self, reach: &Reach, plan: &Plan, nodes: &[String], report: &Report) -> anyhow::Result<()> {
        for node in nodes {
            match drain(reach, node) {
                // The nodes that have failed come first, and may be down.
                Err(error) if report.rolled_back.is_empty() => narrate(&format!("{node}: {error:#}")),
                drained => drained?,
            }
        }
        let rollback = self.rollback.as_ref().context("there is no --rollback")?;
        narrate(&format!("{}: rolling back", nodes.join(", ")));
        let done = self.change(reach, plan, nodes, rollback, None).await;
        done.context("the rollback has failed")
    }

    /// From drained to serving again.
    async fn change(
        &self,
        reach: &Reach,
        plan: &Plan,
        nodes: &[String],
        command: &str,
        check: Option<&str>,
    ) -> anyhow::Result<()> {
        let names = nodes.join(", ");
        // When one command fails, the others still run to their end: half an installation is worse.
        let commands = nodes
            .iter()
            .map(|node| shell::run(command, node, std::future::pending::<()>()));
        for (node, ended) in nodes.iter().zip(join_all(commands).await) {
            ended.with_context(|| format!("for {node}"))?;
        }
        narrate(&format!("{names}: waiting until it has caught up"));
        self.retried(|| plan.still_holds(reach, nodes)).await?;
        for node in nodes {
            self.checks(check, node).await?;
        }
        for node in nodes {
            let wanted = json!({ "node": node });
            self.retried(|| reach.change::<Value>("/v1/node/resume", &wanted).map(drop))
                .await?;
        }
        self.retried(|| plan.still_holds(reach, &[])).await?;
        narrate(&format!("{names}: serves again"));
        Ok(())
    }

    /// Open transactions are treated as in a drain.
    async fn move_writer(&self, reach: &Reach, to: &str) -> anyhow::Result<()> {
        narrate(&format!("{to}: becomes the writer"));
        let wanted = json!({ "to": to, "force": true });
        self.retried(|| reach.change::<Value>("/v1/writer/move", &wanted).map(drop))
            .await
    }

    async fn observe(&self, node: &str, look: impl Fn() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let time = self.nodes.order.canary.unwrap_or_default();
        narrate(&format!(
            "{node}: the canary serves for {}",
            humantime::format_duration(time)
        ));
        let mut schedule = Schedule::every(CANARY_INTERVAL).within(time);
        while schedule.wait().await {
            look()?;
        }
        self.checks(self.check.as_deref(), node).await
    }

    async fn checks(&self, check: Option<&str>, node: &str) -> anyhow::Result<()> {
        let Some(check) = check else { return Ok(()) };
        let ended = shell::run(check, node, tokio::time::sleep(self.timeout)).await;
        ended.with_context(|| format!("for {node}"))
    }

    /// The daemon that is asked may be the one that restarts.
    async fn retried(&self, look: impl Fn() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let schedule = Schedule::every(RETRY_DELAY).within(self.timeout);
        let seen = retry(Failures::to("go on"), schedule, any_error, || async { look() }).await;
        seen.with_context(|| format!("not healthy after {}", humantime::format_duration(self.timeout)))
    }
}

fn drain(reach: &Reach, node: &str) -> anyhow::Result<()> {
    narrate(&format!(
        "{node}: draining; if this is interrupted: synapsectl node resume {node} --via {node}"
    ));
    let (drained, _) = reach.change::<Value>("/v1/node/drain", &json!({ "node": node }))?;
    ensure!(
        drained["sent"] == true,
        "it is drained, and other nodes still lack something: {}",
        drained["detail"]
    );
    Ok(())
}

impl Report {
    fn text(&self) -> String {
        let lists = [("upgraded", &self.upgraded), ("rolled back", &self.rolled_back)]
            .into_iter()
            .filter(|(_, nodes)| !nodes.is_empty());
        let failures = self.failures.iter().map(|failure| format!("FAILED: {failure}\n"));
        failures
            .chain(lists.map(|(what, nodes)| format!("{what}: {}\n", nodes.join(", "))))
            .collect()
    }
}
