//! How soon the members see that one of them is gone, and what they say to each other when there is nothing to do.

use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::process::Signal;

use crate::measure::{Metric, Outcome, Side, millis};
use crate::ours::Ours;
use crate::run::{Session, say};
use crate::statistics::percentile;

const P50: Metric = Metric::lower("death to seen, p50", "ms");
const P99: Metric = Metric::lower("death to seen, p99", "ms");
const CPU: Metric = Metric::lower("CPU of an idle daemon", "ms/s");
/// A session of the daemon looks for schema changes all the time, and the server pays for that.
const SERVER_CPU: Metric = Metric::lower("CPU of its server", "ms/s");

/// How long seeing a death or a return may take before the benchmark gives up.
const SEEN_MAX: Duration = Duration::from_secs(60);
/// The pause between two questions to a node.
const LOOK_EVERY: Duration = Duration::from_millis(5);

pub(super) async fn measure(session: &Session<'_>) -> anyhow::Result<Outcome> {
    let mut outcome = Outcome::default();
    let (deaths, idle) = session.options.full_or_quick((60, 60), (3, 5));
    outcome.note(format!(
        "A daemon is stopped with SIGSTOP, so that no connection closes: a machine that loses its power looks the same. The \
         time ends when another node answers `failed`; each of them counts. {deaths} deaths, one node after the other. Idle: \
         {idle} s without any load, nor questions."
    ));
    for (case, nodes) in [("3 nodes", 3), ("5 nodes", 5), ("7 nodes", 7)] {
        say(&format!("  {case}"));
        let label = format!("members-{nodes}");
        let ours = Ours::up(session, &session.place(&label), nodes).await?;
        for victim in 0..nodes {
            until_seen(&ours, victim, "alive").await?;
        }
        let (daemons, servers, began) = (ours.daemons_cpu()?, ours.servers_cpu()?, Instant::now());
        tokio::time::sleep(Duration::from_secs(idle)).await;
        let node_seconds = nodes as f64 * began.elapsed().as_secs_f64();
        for (metric, used) in [
            (CPU, ours.daemons_cpu()?.saturating_sub(daemons)),
            (SERVER_CPU, ours.servers_cpu()?.saturating_sub(servers)),
        ] {
            outcome.add(case, metric, Side::Ours, millis(used) / node_seconds);
        }
        let mut times = Vec::new();
        for death in 0..deaths {
            let victim = death % nodes;
            ours.signal(victim, Signal::STOP)?;
            let seen = until_seen(&ours, victim, "failed").await;
            ours.signal(victim, Signal::CONT)?;
            times.extend(seen?);
            until_seen(&ours, victim, "alive").await?;
        }
        for (metric, percent) in [(P50, 50), (P99, 99)] {
            let time = percentile(&times, percent).context("there are other nodes")?;
            outcome.add(case, metric, Side::Ours, millis(time));
        }
        ours.down(&session.raw, &label).await?;
    }
    Ok(outcome)
}

/// How long each other node takes to call `victim` so.
async fn until_seen(ours: &Ours, victim: usize, state: &str) -> anyhow::Result<Vec<Duration>> {
    let began = Instant::now();
    let name = ours.name(victim)?;
    let others = (0..ours.nodes().len()).filter(|other| *other != victim);
    let ask = async |other: usize| -> anyhow::Result<Duration> {
        let daemon = ours.daemon(other)?;
        while daemon.says_of(&name).await?.as_deref() != Some(state) {
            anyhow::ensure!(began.elapsed() < SEEN_MAX, "node {other} does not call {name} {state}");
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(began.elapsed())
    };
    futures_util::future::try_join_all(others.map(ask)).await
}
