//! One running side of a comparison: a cluster of ours, or plain servers.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;
use tokio::process::Command;
use tokio_postgres::Client;

use super::layout::{Layout, Shape};
use crate::cpu::split::Processes;
use crate::ours::{Ours, synapsectl};
use crate::plain::{PlainServer, until_ready};
use crate::run::{Session, say};
use crate::sql;

/// A writer keeps its second WAL sender for 20 s after the last commit in several cells.
const QUIET_MAX: Duration = Duration::from_secs(40);
/// The pause between two checks whether it still has.
const LOOK_EVERY: Duration = Duration::from_millis(250);
const HAS_ONE_SENDER: &str = "SELECT (count(*) <= 1)::text FROM pg_stat_replication";
const PORT: &str = "SELECT current_setting('port')";
/// The database is created before a standby exists, so commits begin to wait only later.
const PRIMARY: [(&str, &str); 2] = [
    ("synchronous_commit", "local"),
    ("synchronous_standby_names", "ANY 1 (*)"),
];

/// Plain servers end with this value. A cluster of ours runs until the session clears its scratch directory.
pub(super) struct System<'a> {
    pub(super) session: &'a Session<'a>,
    /// Its name in messages and file names.
    pub(super) label: String,
    pub(super) layout: Layout,
    /// Each cell that has rows, with `main` first. Plain servers count as one.
    pub(super) cells: Vec<Ports>,
    /// All nodes, also standbys and cells without rows.
    pub(super) nodes: Vec<Processes>,
    ours: Option<Ours>,
    _plain: Vec<PlainServer>,
}

/// The ports of the node that writes a cell's rows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ports {
    /// Where applications connect: the endpoint, if there is one.
    pub(super) clients: u16,
    /// The server's own port.
    pub(super) server: u16,
}

impl<'a> System<'a> {
    /// Starts the servers, with an empty database.
    pub(super) async fn start(session: &'a Session<'a>, label: String, layout: Layout) -> anyhow::Result<System<'a>> {
        let (ours, plain) = match layout.shape {
            Shape::Plain { standbys } => (None, start_plain(session, &label, standbys).await?),
            Shape::Unsharded { nodes } => (Some(start_ours(session, &label, 1, nodes).await?), Vec::new()),
            Shape::Sharded { cells, .. } => (Some(start_ours(session, &label, cells, 1).await?), Vec::new()),
        };
        let (cells, nodes) = match &ours {
            Some(ours) => (writers(ours, layout.shape).await?, processes(ours)?),
            None => {
                let primary = plain.iter().take(1).map(|server| Ports {
                    clients: server.port,
                    server: server.port,
                });
                let nodes = plain.iter().map(|server| Processes::find(&server.data_dir, None));
                (primary.collect(), nodes.collect::<anyhow::Result<_>>()?)
            }
        };
        Ok(System {
            session,
            label,
            layout,
            cells,
            nodes,
            ours,
            _plain: plain,
        })
    }

    pub(super) fn cluster(&self) -> anyhow::Result<&Ours> {
        self.ours.as_ref().context("plain servers are no cluster")
    }

    /// An application's session, through the endpoint of `main`.
    pub(super) async fn connect(&self) -> anyhow::Result<Client> {
        sql::connect(self.cells[0].clients, sql::DATABASE).await
    }

    /// The one value, as text, that a query of an application returns.
    pub(super) async fn value(&self, query: &str) -> anyhow::Result<String> {
        sql::value(&self.connect().await?, query).await
    }

    /// A session on the own port of a node of ours.
    pub(super) async fn server(&self, node: usize) -> anyhow::Result<Client> {
        sql::connect(self.cluster()?.record_of(node)?.postgres_port, sql::DATABASE).await
    }

    /// A psql that runs one command on this port.
    pub(super) fn psql(&self, port: u16, text: &str) -> Command {
        let mut psql = Command::new(self.session.server.bin.join("psql"));
        psql.args(["-X", "-h", "127.0.0.1", "-U", "postgres", "-p", &port.to_string()]);
        psql.args(["-c", text, sql::DATABASE]);
        psql
    }

    /// A directory for files, which is removed with the system.
    pub(super) fn files(&self) -> anyhow::Result<PathBuf> {
        let path = self.session.place(&format!("{}-files", self.label));
        std::fs::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(path)
    }

    /// Moves shards to the cell of this node, and returns when the move has ended.
    pub(super) async fn move_shards(&self, shards: &RangeInclusive<usize>, node: usize) -> anyhow::Result<()> {
        let (ours, shards) = (self.cluster()?, format!("{}-{}", shards.start(), shards.end()));
        let cell = ours.record_of(node)?.cell.to_string();
        let arguments = ["shard", "move", &shards, "--to", &cell, "--confirm"];
        let mut command = synapsectl(self.session, &ours.record_of(0)?.config, &arguments);
        let name = format!("shards-{}-move-{shards}-{cell}", self.label);
        self.session.raw.run(&name, &mut command).await.map(drop)
    }

    /// Runs a statement on the server of each cell that has rows.
    pub(super) async fn run_in_cells(&self, statement: &str) -> anyhow::Result<()> {
        for cell in &self.cells {
            sql::run(&sql::connect(cell.server, sql::DATABASE).await?, &[statement]).await?;
        }
        Ok(())
    }

    /// Waits until the writer's peers have applied its commits. Fails if another node has become the writer, because
    /// the clients would then pay for a further hop.
    pub(super) async fn catch_up(&self) -> anyhow::Result<()> {
        if let Shape::Unsharded { nodes: 2.. } = self.layout.shape {
            let label = format!("shards-{}", self.label);
            self.cluster()?.wait_schema(self.session, &label).await?;
            let is_same = self.value(PORT).await? == self.cells[0].server.to_string();
            anyhow::ensure!(is_same, "{} has got another writer", self.label);
        }
        Ok(())
    }

    /// Leaves neither unwritten pages nor a backlog for the next measurement.
    pub(super) async fn settle(&self) -> anyhow::Result<()> {
        self.catch_up().await?;
        match &self.ours {
            Some(ours) => ours.settle().await,
            None => self.run_in_cells("CHECKPOINT").await,
        }
    }

    /// Waits until no server decodes its WAL a second time, as it does after a commit in several cells. A server that
    /// goes on with that is measured as it is.
    pub(super) async fn until_quiet(&self) -> anyhow::Result<()> {
        let Shape::Sharded { cells, .. } = self.layout.shape else {
            return Ok(());
        };
        let began = Instant::now();
        for node in 0..cells {
            let client = self.server(node).await?;
            while sql::value(&client, HAS_ONE_SENDER).await? != "true" {
                if began.elapsed() > QUIET_MAX {
                    say(&format!("  warning: {} keeps a second WAL sender", self.label));
                    return Ok(());
                }
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
        Ok(())
    }
}

async fn start_ours(session: &Session<'_>, label: &str, cells: usize, nodes: usize) -> anyhow::Result<Ours> {
    let ours = Ours::up_in_cells(session, &session.place(label), cells, nodes, Some("")).await?;
    for node in 0..cells * nodes {
        until_ready(ours.writer_port(node)?, sql::DATABASE).await?;
    }
    Ok(ours)
}

/// The primary is the first.
async fn start_plain(session: &Session<'_>, label: &str, standbys: usize) -> anyhow::Result<Vec<PlainServer>> {
    let (bin, place) = (&session.server.bin, session.place(label));
    if standbys == 0 {
        return Ok(vec![PlainServer::start(&place, bin).await?]);
    }
    let mut servers = vec![PlainServer::start_with(&place, bin, &PRIMARY).await?];
    for number in 1..=standbys {
        let place = session.place(&format!("{label}-{number}"));
        servers.push(servers[0].standby(&place, bin).await?);
    }
    let wait = format!("ALTER DATABASE {} SET synchronous_commit = on", sql::DATABASE);
    sql::run(&sql::connect(servers[0].port, sql::DATABASE).await?, &[wait]).await?;
    Ok(servers)
}

/// The ports of the writer of each cell that gets rows.
async fn writers(ours: &Ours, shape: Shape) -> anyhow::Result<Vec<Ports>> {
    let ports = |node| {
        let (clients, server) = (ours.writer_port(node)?, ours.record_of(node)?.postgres_port);
        anyhow::Ok(Ports { clients, server })
    };
    if let Shape::Sharded { serving, .. } = shape {
        return (0..serving).map(ports).collect();
    }
    // The nodes have been restarted one by one, so any of them may be the writer.
    let port = sql::value(&sql::connect(ours.writer_port(0)?, sql::DATABASE).await?, PORT).await?;
    let writer = ours.nodes().iter().position(|node| node.port.to_string() == port);
    Ok(vec![ports(
        writer.with_context(|| format!("no node has port {port}"))?,
    )?])
}

fn processes(ours: &Ours) -> anyhow::Result<Vec<Processes>> {
    let of_node = |index| {
        let node = ours.record_of(index)?;
        Processes::find(
            &node.data_dir,
            Some(node.engine_pid.context("the daemon does not run")?),
        )
    };
    (0..ours.nodes().len()).map(of_node).collect()
}
