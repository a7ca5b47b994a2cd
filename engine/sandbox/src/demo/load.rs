//! Runs pgbench: creates its tables, fills them and runs the load.

use std::process::Stdio;

use futures_util::future::try_join_all;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::{Duration, MissedTickBehavior, interval};

use super::status;
use crate::Narrator;
use crate::error::{Error, Result};
use crate::owner::Owner;
use crate::process;
use crate::record::{NodeRecord, Record};
use crate::servers::Server;

/// 2 branches, 20 tellers, 200,000 accounts: few enough branches that nodes collide in almost every transaction.
const SCALE: &str = "2";
/// Sessions per node.
const CLIENTS: &str = "4";
/// From this major version on, pgbench retries a transaction that was aborted by a deadlock.
const RETRIES_SINCE: u32 = 15;
/// How many bytes are kept of pgbench's messages other than progress. The first ones are kept, because they name the
/// cause.
const SAID_BYTES_MAX: usize = 4 * 1024;
/// The most that is read of one pgbench's closing summary.
const SUMMARY_BYTES_MAX: u64 = 64 * 1024;

/// The pgbench program.
pub(super) struct Pgbench {
    /// The installation that has it.
    server: Server,
}

/// What pgbench reported at its end about one node.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Load {
    /// Transactions committed.
    pub(super) transactions: u64,
    /// Transactions that failed after every retry.
    pub(super) failed: u64,
    /// Committed per second, without connection time.
    pub(super) tps: f64,
}

impl Pgbench {
    /// Finds the pgbench of one of the servers, or else of this machine, because some packages of PostgreSQL do not
    /// contain it.
    pub(super) fn find(record: &Record) -> Result<Pgbench> {
        let of_nodes = record.nodes.iter().filter_map(|node| Server::in_dir(&node.pg_bin).ok());
        let mut servers = of_nodes.chain(Server::on_machine());
        let server = servers.find(|server| server.bin.join("pgbench").is_file());
        server.map(|server| Pgbench { server }).ok_or_else(|| Error::NoServer {
            what: "no PostgreSQL installation here has pgbench, which the demo needs".to_owned(),
        })
    }

    fn command(&self, record: &Record, port: u16) -> Command {
        let mut command = self.server.command("pgbench", &Owner::Caller);
        command.envs(record.login.iter().map(|login| ("PGPASSWORD", &login.password)));
        command.args(["-h", "127.0.0.1", "-p", &port.to_string(), "-U", "postgres"]);
        command
    }

    /// Creates the tables and their rows on the first node. Both reach the others by replication.
    pub(super) async fn fill(&self, record: &Record) -> Result<()> {
        match record.nodes.first() {
            Some(first) => self.initialize(record, first, "dtpg").await,
            None => Ok(()),
        }
    }

    pub(super) async fn initialize(&self, record: &Record, node: &NodeRecord, steps: &str) -> Result<()> {
        let mut command = self.command(record, node.postgres_port);
        command.args(["-i", "-I", steps, "-s", SCALE, "-q", &record.database]);
        process::run(&mut command).await.map(drop)
    }

    /// Runs the load on all nodes at once, and reports its progress every second.
    pub(super) async fn run(&self, record: &Record, seconds: u64, narrate: Narrator<'_>) -> Result<Vec<Load>> {
        let (senders, receivers): (Vec<_>, Vec<_>) = record.nodes.iter().map(|_| watch::channel(0.0)).unzip();
        let runs = record
            .nodes
            .iter()
            .zip(senders)
            .map(|(node, tps)| self.run_on(record, node.postgres_port, seconds, tps));
        let all = try_join_all(runs);
        tokio::pin!(all);
        let mut every_second = interval(Duration::from_secs(1));
        every_second.set_missed_tick_behavior(MissedTickBehavior::Skip);
        every_second.tick().await;
        let mut second = 0_u64;
        loop {
            tokio::select! {
                loads = &mut all => return loads,
                _ = every_second.tick() => {
                    second += 1;
                    let tps: Vec<f64> = receivers.iter().map(|receiver| *receiver.borrow()).collect();
                    narrate(&status::line(second, &tps, record, &status::of_all(record).await));
                }
            }
        }
    }

    pub(super) async fn run_on(
        &self,
        record: &Record,
        port: u16,
        seconds: u64,
        tps: watch::Sender<f64>,
    ) -> Result<Load> {
        let (mut command, program) = (self.command(record, port), self.server.bin.join("pgbench"));
        command.args(["-n", "-j", "1", "-P", "1", "-c", CLIENTS, "-T", &seconds.to_string()]);
        if self.server.major() >= RETRIES_SINCE {
            command.arg("--max-tries=100");
        }
        command.arg(&record.database).kill_on_drop(true);
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = child.map_err(Error::io("run", &program))?;
        let (said, summary) = follow(&mut child, &tps)
            .await
            .map_err(Error::io("read from", &program))?;
        let status = child.wait().await.map_err(Error::io("wait for", &program))?;
        match parse_summary(&summary) {
            Some(load) if status.success() => Ok(load),
            Some(_) | None => Err(Error::Program {
                program: format!("{} on port {port}", program.display()),
                status: status.to_string(),
                output: format!("{said}{summary}"),
            }),
        }
    }
}

/// Reads both outputs to their end, and sends the progress to `tps`. Returns all other messages, and the closing
/// summary.
async fn follow(child: &mut Child, tps: &watch::Sender<f64>) -> std::io::Result<(String, String)> {
    let stdout = child.stdout.take().expect("the child was started with a pipe");
    let stderr = child.stderr.take().expect("the child was started with a pipe");
    let progress = async {
        let mut said = String::new();
        let mut lines = BufReader::new(stderr).lines();
        while let Some(line) = lines.next_line().await? {
            match parse_progress(&line) {
                Some(value) => {
                    tps.send_replace(value);
                }
                None if said.len() < SAID_BYTES_MAX => said = said + &line + "\n",
                None => {}
            }
        }
        Ok::<String, std::io::Error>(said)
    };
    let mut summary = String::new();
    let mut stdout = stdout.take(SUMMARY_BYTES_MAX);
    let (said, _) = tokio::try_join!(progress, stdout.read_to_string(&mut summary))?;
    Ok((said, summary))
}

/// Reads `progress: 5.0 s, 812.3 tps, lat 4.9 ms stddev …`.
fn parse_progress(line: &str) -> Option<f64> {
    let (_, after_time) = line.strip_prefix("progress: ")?.split_once(" s, ")?;
    after_time.split_once(" tps")?.0.parse().ok()
}

/// Reads the closing summary. PostgreSQL before 15 does not count failures.
fn parse_summary(text: &str) -> Option<Load> {
    let after = |prefix: &str| text.lines().find_map(|line| line.strip_prefix(prefix));
    let number = |text: &str| text.split([' ', '/']).next()?.parse::<u64>().ok();
    let tps = after("tps = ")?.split(' ').next()?.parse().ok()?;
    let transactions = number(after("number of transactions actually processed: ")?)?;
    Some(Load {
        transactions,
        failed: after("number of failed transactions: ").and_then(number).unwrap_or(0),
        tps,
    })
}

#[cfg(test)]
mod tests;
