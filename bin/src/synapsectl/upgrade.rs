//! `upgrade`: goes through the cluster one node at a time. The operator's command installs and restarts.

mod plan;
mod shell;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::{Value, json};
use synapse_bin_console::{Output, narrate};

use crate::api::Reach;
use crate::exit::{Exit, Failure};
use plan::Plan;

const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Restart or upgrade daemons or servers, one node at a time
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
    /// Let the first node serve for this time, and check it again, before the others follow
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    canary: Option<Duration>,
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
    pub(crate) async fn run(self, reach: &Reach, output: Output) -> anyhow::Result<ExitCode> {
        let (Upgrade::Plan(nodes) | Upgrade::Run(Run { nodes, .. })) = &self;
        let plan = Plan::make(reach, &nodes.only)?;
        let Upgrade::Run(run) = self else {
            output.print(&plan, || plan.text())?;
            return Ok(if plan.obstacles.is_empty() {
                Exit::Done
            } else {
                Exit::No
            }
            .into());
        };
        narrate(plan.text().trim_end());
        if !plan.obstacles.is_empty() || !run.confirm {
            let hint = if plan.obstacles.is_empty() {
                "add --confirm"
            } else {
                "resolve the listed obstacles first"
            };
            return Err(Failure::new(Exit::Refused, "nothing was changed").hint(hint).into());
        }
        let report = run.all(reach, &plan).await;
        output.print(&report, || report.text())?;
        Ok(if report.failures.is_empty() {
            Exit::Done
        } else {
            Exit::No
        }
        .into())
    }
}

impl Run {
    async fn all(&self, reach: &Reach, plan: &Plan) -> Report {
        let mut report = Report::default();
        for step in &plan.steps {
            let (node, mut touched) = (&step.node, report.upgraded.clone());
            let upgraded = async {
                drain(reach, node)?;
                touched.push(node.clone());
                self.change(reach, plan, node, &self.command, self.check.as_deref())
                    .await?;
                match self.canary.filter(|_| report.upgraded.is_empty()) {
                    Some(time) => self.observe(reach, plan, node, time).await,
                    None => Ok(()),
                }
            };
            if let Err(error) = upgraded.await {
                narrate(&format!("{node} has failed: {error:#}"));
                report.failures.push(format!("{node}: {error:#}"));
                if touched.contains(node) {
                    self.roll_back(reach, plan, touched, &mut report).await;
                }
                break;
            }
            report.upgraded.push(node.clone());
        }
        report
    }

    async fn roll_back(&self, reach: &Reach, plan: &Plan, touched: Vec<String>, report: &mut Report) {
        for node in touched.into_iter().rev() {
            let undone = async {
                match drain(reach, &node) {
                    // The node that has failed may be down.
                    Err(error) if !report.upgraded.contains(&node) => narrate(&format!("{node}: {error:#}")),
                    drained => drained?,
                }
                let rollback = self.rollback.as_ref().context("there is no --rollback")?;
                narrate(&format!("{node}: rolling back"));
                let done = self.change(reach, plan, &node, rollback, None).await;
                done.context("the rollback has failed")
            };
            if let Err(error) = undone.await {
                return report.failures.push(format!(
                    "{node} stays drained: {error:#}; when it is well: synapsectl node resume {node}"
                ));
            }
            report.upgraded.retain(|upgraded| *upgraded != node);
            report.rolled_back.push(node);
        }
    }

    /// From drained to serving again.
    async fn change(
        &self,
        reach: &Reach,
        plan: &Plan,
        node: &str,
        command: &str,
        check: Option<&str>,
    ) -> anyhow::Result<()> {
        shell::run(command, node, std::future::pending()).await?;
        narrate(&format!("{node}: waiting until it has caught up"));
        self.until(|| plan.still_holds(reach, Some(node))).await?;
        if let Some(check) = check {
            self.checks(check, node).await?;
        }
        self.until(|| {
            reach
                .change::<Value>("/v1/node/resume", &json!({ "node": node }))
                .map(drop)
        })
        .await?;
        self.until(|| plan.still_holds(reach, None)).await?;
        narrate(&format!("{node}: serves again"));
        Ok(())
    }

    async fn observe(&self, reach: &Reach, plan: &Plan, node: &str, time: Duration) -> anyhow::Result<()> {
        narrate(&format!(
            "{node}: the canary serves for {}",
            humantime::format_duration(time)
        ));
        let began = Instant::now();
        while began.elapsed() < time {
            tokio::time::sleep(4 * LOOK_EVERY).await;
            plan.still_holds(reach, None)?;
        }
        match &self.check {
            Some(check) => self.checks(check, node).await,
            None => Ok(()),
        }
    }

    async fn checks(&self, check: &str, node: &str) -> anyhow::Result<()> {
        shell::run(check, node, tokio::time::sleep(self.timeout)).await
    }

    /// The daemon that is asked may be the one that restarts.
    async fn until(&self, look: impl Fn() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let began = Instant::now();
        loop {
            match look() {
                Err(_) if began.elapsed() < self.timeout => tokio::time::sleep(LOOK_EVERY).await,
                seen => {
                    return seen
                        .with_context(|| format!("not healthy after {}", humantime::format_duration(self.timeout)));
                }
            }
        }
    }
}

fn drain(reach: &Reach, node: &str) -> anyhow::Result<()> {
    narrate(&format!(
        "{node}: draining; if this is interrupted: synapsectl node resume {node}"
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
