//! `health`: yes or no, for healthchecks and probes.

use std::time::Duration;

use anyhow::{bail, ensure};
use clap::Args;
use serde::Deserialize;
use serde_json::json;
use synapse_bin_console::Output;
use synapse_wal_retry::{Failures, Schedule, any_error, retry};

use crate::api::Reach;
use crate::exit::Exit;

/// Below the timeouts of the image's healthcheck and of the chart's probes, so that these show a reason.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// The pause between two questions of `--wait`.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Exit with 0 if this node replicates and takes writes, regardless of its peers; otherwise with 1
#[derive(Args)]
pub(crate) struct Health {
    /// Liveness check: ask only whether the daemon answers
    #[arg(long, conflicts_with = "ready")]
    live: bool,
    /// Readiness check: ask whether the node has caught up and all its links are up, as /readyz does
    #[arg(long)]
    ready: bool,
    /// Ask again until the answer is yes, for at most this time, like 60s
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    wait: Option<Duration>,
}

#[derive(Deserialize)]
struct Status {
    state: String,
    unusable: Option<String>,
}

#[derive(Deserialize)]
struct Ready {
    reasons: Vec<String>,
}

impl Health {
    /// Every failure ends with 1: Docker reserves 2, and knows no other codes.
    pub(crate) async fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let schedule = Schedule::every(RETRY_DELAY).within(self.wait.unwrap_or_default());
        let ask = || async { self.ask(reach) };
        let answer = retry(Failures::to("find the node healthy"), schedule, any_error, ask).await;
        let reason = answer.err().map(|error| format!("{error:#}"));
        output.print(&json!({ "healthy": reason.is_none(), "reason": reason }), || {
            reason
                .as_ref()
                .map_or_else(|| "healthy".to_owned(), |reason| format!("unhealthy: {reason}"))
        })?;
        Ok(Exit::of_check(reason.is_none()))
    }

    fn ask(&self, reach: &Reach) -> anyhow::Result<()> {
        if self.live || self.ready {
            let path = if self.live { "/healthz" } else { "/readyz" };
            let reply = reach.get(path, PROBE_TIMEOUT)?;
            return match serde_json::from_str::<Ready>(&reply.body) {
                _ if reply.status == 200 => Ok(()),
                Ok(Ready { reasons }) => bail!(reasons.join("; ")),
                Err(_) => bail!("{path} answered {}", reply.status),
            };
        }
        let (Status { state, unusable }, _) = reach.ask_within("/v1/status", PROBE_TIMEOUT)?;
        if let Some(why) = unusable {
            bail!(why);
        }
        // The released daemon says its state only.
        ensure!(matches!(state.as_str(), "streaming" | "degraded"), state);
        Ok(())
    }
}
