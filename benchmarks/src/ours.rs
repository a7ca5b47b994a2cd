//! Our side: a sandbox with SynapseDB.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use synapse_engine_sandbox::{NodeRecord, Options, PgBin, Record, Sandbox, What, Writers, first_free_base};
use synapse_wal_types::Lsn;
use tokio::process::Command;
use tokio::time::Instant;

use crate::cluster::{CATCH_UP_MAX, Node};
use crate::daemon::{Daemon, SchemaChanges, State};
use crate::program::Raw;
use crate::run::{Session, say};
use crate::{cpu, settings, sql};

/// How long it may take until the journal contains what its server has committed.
const JOURNAL_MAX: Duration = Duration::from_secs(600);
/// How long it may take until all nodes accept schema changes, or have lowered the fences of one.
const SCHEMA_MAX: Duration = Duration::from_secs(60);
/// The pause between two checks.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Servers and daemons. They run until the session clears its scratch directory.
#[derive(Debug)]
pub(crate) struct Ours {
    sandbox: Sandbox,
}

impl Ours {
    /// Returns when the cluster replicates schema changes, as a new one does by default.
    pub(crate) async fn up(session: &Session<'_>, place: &Path, nodes: usize) -> anyhow::Result<Ours> {
        Ours::up_with(session, place, nodes, None).await
    }

    /// As [`Ours::up`], with these further keys of `[endpoint]`.
    pub(crate) async fn up_with(
        session: &Session<'_>,
        place: &Path,
        nodes: usize,
        endpoint: Option<&str>,
    ) -> anyhow::Result<Ours> {
        Ours::up_in_cells(session, place, 1, nodes, endpoint).await
    }

    /// As [`Ours::up_with`], with that many nodes in each cell.
    pub(crate) async fn up_in_cells(
        session: &Session<'_>,
        place: &Path,
        cells: usize,
        nodes: usize,
        endpoint: Option<&str>,
    ) -> anyhow::Result<Ours> {
        Ours::up_on(session, &session.server.bin, place, cells, nodes, endpoint).await
    }

    /// As [`Ours::up_in_cells`], with the server whose programs are in `bin`.
    pub(crate) async fn up_on(
        session: &Session<'_>,
        bin: &Path,
        place: &Path,
        cells: usize,
        nodes: usize,
        endpoint: Option<&str>,
    ) -> anyhow::Result<Ours> {
        let options = Options {
            nodes,
            cells,
            // This leaves room for one more node that may join.
            base_port: first_free_base(cells * nodes + 1)?,
            database: sql::DATABASE.to_owned(),
            synapsed: Some(session.options.daemon()),
            pg_bin: PgBin::All(bin.to_owned()),
            endpoint: endpoint.map(str::to_owned),
            writers: endpoint.is_none().then_some(Writers::Many),
            trust: true,
            ..Options::new(place.to_owned())
        };
        let sandbox = Sandbox::up(&options, &narrate).await?;
        let mut ours = Ours { sandbox };
        for node in ours.record().nodes.clone() {
            ours.tune(&node, What::Both).await?;
        }
        ours.wait_replicating().await?;
        ours.sandbox.record().write_on_first_nodes().await?;
        Ok(ours)
    }

    /// Gives a node the settings of benchmarks, and restarts the given part of it.
    async fn tune(&mut self, node: &NodeRecord, start: What) -> anyhow::Result<()> {
        let client = sql::connect(node.postgres_port, sql::DATABASE).await?;
        sql::run(&client, &settings::alter_system()).await?;
        drop(client);
        self.sandbox.stop(&node.name, What::Both, &narrate).await?;
        Ok(self.sandbox.start(&node.name, start, &narrate).await?)
    }

    /// Adds a second node without tables. The first node knows it, and its daemon is down. It must not have the first
    /// node's tables, because otherwise it could be filled before it is stopped.
    pub(crate) async fn add_empty(&mut self) -> anyhow::Result<()> {
        let bin = PgBin::All(self.record_of(0)?.pg_bin.clone());
        self.sandbox.add("n2", &bin, &narrate).await?;
        let node = self.record_of(1)?.clone();
        self.tune(&node, What::Postgres).await
    }

    /// Sets up the first node again over its existing rows, as if these had been there before its daemon. It has no
    /// peers.
    pub(crate) async fn begin_anew(&mut self, session: &Session<'_>, label: &str) -> anyhow::Result<()> {
        self.stop_daemon(0).await?;
        let node = self.record_of(0)?;
        // Only a superuser may remove SynapseDB's objects, and install them again.
        let (text, config) = (
            std::fs::read_to_string(&node.config)?,
            node.config.with_file_name("detach.toml"),
        );
        std::fs::write(&config, text.replace(&format!("user={}", node.role), "user=postgres"))?;
        let mut detach = synapsectl(session, &config, &["node", "detach", "--confirm"]);
        session.raw.run(&format!("{label}-detach"), &mut detach).await?;
        let mut print = Command::new(session.options.daemon());
        print.arg("--config").arg(&node.config).arg("--admin-script");
        let script = session.raw.run(&format!("{label}-script"), &mut print).await?.stdout;
        let client = sql::connect(node.postgres_port, sql::DATABASE).await?;
        client
            .batch_execute(&script)
            .await
            .context("cannot run the administrator's script")?;
        // The sandbox has the daemon's data there. The daemon creates the directory again.
        let data = node.config.with_file_name("data");
        std::fs::remove_dir_all(&data).with_context(|| format!("cannot remove {}", data.display()))?;
        self.start_daemon(0).await?;
        self.wait_replicating().await
    }

    pub(crate) fn nodes(&self) -> Vec<Node> {
        let node = |node: &NodeRecord| Node {
            port: node.postgres_port,
            data_dir: node.data_dir.clone(),
        };
        self.record().nodes.iter().map(node).collect()
    }

    /// Pauses shipping from the first node.
    pub(crate) async fn hold(&self) -> anyhow::Result<()> {
        self.links("hold").await
    }

    pub(crate) async fn resume(&self) -> anyhow::Result<()> {
        self.links("resume").await
    }

    async fn links(&self, change: &'static str) -> anyhow::Result<()> {
        let source = Daemon::of(self.record_of(0)?);
        for peer in self.record().nodes.iter().skip(1) {
            source.link(change, &peer.name).await?;
        }
        Ok(())
    }

    pub(crate) async fn stop_daemon(&mut self, index: usize) -> anyhow::Result<()> {
        let name = self.record_of(index)?.name.clone();
        Ok(self.sandbox.stop(&name, What::Engine, &narrate).await?)
    }

    /// Starts a daemon. Returns when it answers, which is long before it has caught up.
    pub(crate) async fn start_daemon(&mut self, index: usize) -> anyhow::Result<()> {
        let name = self.record_of(index)?.name.clone();
        Ok(self.sandbox.start(&name, What::Engine, &narrate).await?)
    }

    /// Waits until a node is a member and has all rows.
    pub(crate) async fn wait_joined(&self, index: usize) -> anyhow::Result<()> {
        let daemon = Daemon::of(self.record_of(index)?);
        let deadline = Instant::now() + CATCH_UP_MAX;
        loop {
            let status = daemon.status().await?;
            if status.joined() {
                return Ok(());
            }
            let name = &self.record_of(index)?.name;
            anyhow::ensure!(status.state != State::Stopped, "{name} cannot join: its log says why");
            anyhow::ensure!(Instant::now() < deadline, "{name} has not joined: {status:?}");
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until all nodes are members and replicate schema changes. A new cluster that cannot agree on that goes on
    /// in manual mode, and its figures would pass for those of the default.
    pub(crate) async fn wait_replicating(&self) -> anyhow::Result<()> {
        for (index, node) in self.record().nodes.iter().enumerate() {
            self.wait_joined(index).await?;
            let (daemon, deadline) = (Daemon::of(node), Instant::now() + SCHEMA_MAX);
            while daemon.status().await?.schema_changes != Some(SchemaChanges::Replicate) {
                anyhow::ensure!(
                    Instant::now() < deadline,
                    "{} does not replicate schema changes: its log says why",
                    node.name
                );
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
        Ok(())
    }

    /// Waits until every node has made the schema changes that are committed.
    pub(crate) async fn wait_schema(&self, session: &Session<'_>, label: &str) -> anyhow::Result<()> {
        let timeout = format!("--timeout={}s", CATCH_UP_MAX.as_secs());
        let mut wait = synapsectl(session, &self.record_of(0)?.config, &["wait", &timeout]);
        session.raw.run(&format!("{label}-wait"), &mut wait).await?;
        // The triggers of a fence are dropped a moment later, which must not fall into a measurement.
        let deadline = Instant::now() + SCHEMA_MAX;
        for node in &self.record().nodes {
            let client = sql::connect(node.postgres_port, sql::DATABASE).await?;
            while sql::value(&client, "SELECT count(*)::text FROM synapse.fences()").await? != "0" {
                anyhow::ensure!(Instant::now() < deadline, "{} keeps its fences", node.name);
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
        Ok(())
    }

    /// Saves the daemons' logs, then stops and removes everything.
    pub(crate) async fn down(self, raw: &Raw, label: &str) -> anyhow::Result<()> {
        down(self.sandbox, raw, label).await
    }

    /// Waits until the first node's journal holds everything before this position durably.
    pub(crate) async fn wait_journalled(&self, until: Lsn) -> anyhow::Result<()> {
        self.wait_journalled_on(0, until).await
    }

    /// The same for any node.
    pub(crate) async fn wait_journalled_on(&self, index: usize, until: Lsn) -> anyhow::Result<()> {
        let daemon = Daemon::of(self.record_of(index)?);
        let deadline = Instant::now() + JOURNAL_MAX;
        loop {
            let confirmed = daemon.status().await?.slot.confirmed_lsn;
            if confirmed >= until {
                return Ok(());
            }
            anyhow::ensure!(
                Instant::now() < deadline,
                "the journal stands at {confirmed} and does not reach {until}"
            );
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until every daemon has read its server's WAL, so that no backlog falls into the next measurement.
    pub(crate) async fn settle(&self) -> anyhow::Result<()> {
        for (index, node) in self.nodes().iter().enumerate() {
            let client = sql::connect(node.port, sql::DATABASE).await?;
            sql::run(&client, &["CHECKPOINT"]).await?;
            let end = sql::value(&client, "SELECT pg_current_wal_flush_lsn()::text").await?;
            let end = end.parse().ok().with_context(|| format!("{end} is no log position"))?;
            self.wait_journalled_on(index, end).await?;
        }
        Ok(())
    }

    /// The port of a node's endpoint that leads to writers.
    pub(crate) fn writer_port(&self, index: usize) -> anyhow::Result<u16> {
        Ok(self.record_of(index)?.endpoint_ports()[0])
    }

    /// Processor time so far of the running daemons.
    pub(crate) fn daemons_cpu(&self) -> anyhow::Result<Duration> {
        self.record()
            .nodes
            .iter()
            .filter_map(|node| node.engine_pid)
            .map(cpu::of_process)
            .sum()
    }

    /// Processor time so far of all servers.
    pub(crate) fn servers_cpu(&self) -> anyhow::Result<Duration> {
        let nodes = self.record().nodes.iter();
        nodes.map(|node| cpu::of_server(&node.data_dir)).sum()
    }

    /// The name of a node.
    pub(crate) fn name(&self, index: usize) -> anyhow::Result<String> {
        Ok(self.record_of(index)?.name.clone())
    }

    /// The API of a node's daemon.
    pub(crate) fn daemon(&self, index: usize) -> anyhow::Result<Daemon> {
        Ok(Daemon::of(self.record_of(index)?))
    }

    /// Sends a signal to a node's daemon.
    pub(crate) fn signal(&self, index: usize, signal: Signal) -> anyhow::Result<()> {
        let process = self.record_of(index)?.engine_pid.and_then(Pid::from_raw);
        Ok(kill_process(process.context("the daemon does not run")?, signal)?)
    }

    fn record(&self) -> &Record {
        self.sandbox.record()
    }

    pub(crate) fn record_of(&self, index: usize) -> anyhow::Result<&NodeRecord> {
        self.record()
            .nodes
            .get(index)
            .ok_or_else(|| anyhow::anyhow!("the sandbox has no node {index}"))
    }
}

/// Saves the daemons' logs, then stops and removes the sandbox.
pub(crate) async fn down(sandbox: Sandbox, raw: &Raw, label: &str) -> anyhow::Result<()> {
    for node in &sandbox.record().nodes {
        let log = std::fs::read_to_string(&node.log).unwrap_or_default();
        raw.keep(&format!("{label}-{}-synapsed", node.name), &log)?;
    }
    Ok(sandbox.down(false, &|_| ()).await?)
}

pub(crate) fn synapsectl(session: &Session<'_>, config: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(session.options.daemon().with_file_name("synapsectl"));
    command.arg("--config").arg(config).args(arguments);
    command
}

fn narrate(line: &str) {
    say(&format!("    {line}"));
}
