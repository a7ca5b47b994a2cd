//! Clusters for tests, with real servers and real daemons. A cluster is stopped and removed when its value is dropped.
//!
//! [`Cluster::start`] starts a cluster, and [`Cluster::sql`] and similar methods talk to its servers.
//! [`Cluster::settle`] waits until every node has applied what every other had committed. [`Cluster::equal`] compares
//! the contents in two independent ways. Every wait has a deadline. If it passes, the panic shows every node's status
//! and log, and the whole logs are kept.

mod api;
mod archive;
mod contents;
pub(crate) mod pgbench;
mod processes;
mod programs;
pub(crate) mod scratch;
mod servers;
mod sql;
mod wait;

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::IntoRawFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};

use synapse_engine_sandbox::{Error, NodeRecord, Options, PgBin, Sandbox};
use synapse_wal_testing::{Logs, out_of_time};

pub(crate) use servers::{MIXED, Server};
pub(crate) use synapse_engine_sandbox::{What, Writers};

/// The range of first ports for clusters. It is below the ports that the system uses for outgoing connections.
const BASES: (u16, u16) = (10_000, 30_000);
/// Distance between the first ports of two clusters.
const BASE_STRIDE: u16 = 100;
/// How many ports one node takes.
const NODE_STRIDE: u16 = 10;

/// How many places clusters of this process have searched for free ports.
static LOOKED_AT: AtomicU16 = AtomicU16::new(0);

/// A running cluster. Nodes are `n1`, `n2`, …
pub(crate) struct Cluster {
    /// `None` only while it is torn down.
    sandbox: Option<(Sandbox, Logs)>,
    dir: tempfile::TempDir,
}

/// The programs that a cluster's nodes run.
pub(crate) struct Programs {
    /// The directory of each node's server.
    pub(crate) servers: BTreeMap<String, PathBuf>,
    pub(crate) synapsed: PathBuf,
    /// `[schema] changes`; `None` leaves it out.
    pub(crate) schema_changes: Option<&'static str>,
    /// Further keys of `[endpoint]`; `None` leaves the section out.
    pub(crate) endpoint: Option<String>,
    /// `[cluster] writers`; `None` leaves it out.
    pub(crate) writers: Option<Writers>,
}

impl Cluster {
    /// Starts a cluster of many writers with these servers. All are ready when it returns, and schema changes travel.
    pub(crate) async fn start(servers: &[Server]) -> Cluster {
        Cluster::start_in(servers, None).await
    }

    /// Starts a cluster in which schema changes stay on their node. It is for tests of that mode.
    pub(crate) async fn start_manual(servers: &[Server]) -> Cluster {
        Cluster::start_in(servers, Some("manual")).await
    }

    /// Starts a cluster with this `[schema] changes`, or without the key.
    pub(crate) async fn start_in(servers: &[Server], schema_changes: Option<&'static str>) -> Cluster {
        let bins = servers
            .iter()
            .enumerate()
            .map(|(i, server)| (format!("n{}", i + 1), server.bin()));
        let programs = Programs {
            servers: bins.collect(),
            synapsed: daemon(),
            schema_changes,
            endpoint: None,
            writers: Some(Writers::Many),
        };
        let cluster = Cluster::start_with(servers, |_| programs).await;
        cluster.until_mode(schema_changes.unwrap_or("replicate")).await;
        cluster
    }

    /// Starts a cluster whose programs may be created in its directory.
    pub(crate) async fn start_with(servers: &[Server], programs: impl FnOnce(&Path) -> Programs) -> Cluster {
        let dir = scratch::directory();
        let logs = Logs::below(dir.path());
        let programs = programs(dir.path());
        let mut options = Options {
            nodes: servers.len(),
            pg_bin: PgBin::PerNode(programs.servers),
            synapsed: Some(programs.synapsed),
            schema_changes: programs.schema_changes.map(str::to_owned),
            endpoint: programs.endpoint,
            writers: programs.writers,
            trust: true,
            initialized: Some(Path::new(env!("CARGO_TARGET_TMPDIR")).join("initialized")),
            ..Options::new(dir.path().join("c"))
        };
        let mut bases = free_bases(servers.len());
        loop {
            options.base_port = bases.next().expect("some ports of this machine are free");
            match Sandbox::up(&options, &silent).await {
                Ok(sandbox) => {
                    return Cluster {
                        sandbox: Some((sandbox, logs)),
                        dir,
                    };
                }
                Err(Error::PortBusy { .. }) => {}
                Err(error) => fail("the cluster does not come up", &error),
            }
        }
    }

    /// The names of the nodes.
    pub(crate) fn names(&self) -> Vec<String> {
        self.sandbox()
            .record()
            .nodes
            .iter()
            .map(|node| node.name.clone())
            .collect()
    }

    /// The sandbox's record of a node.
    pub(crate) fn node(&self, name: &str) -> &NodeRecord {
        self.sandbox().record().node(name).unwrap()
    }

    /// The data directory of a node's daemon.
    pub(crate) fn data_dir(&self, node: &str) -> PathBuf {
        let config = fs::read_to_string(&self.node(node).config).unwrap();
        let config: toml::Table = config.parse().unwrap();
        config["node"]["data-dir"].as_str().unwrap().into()
    }

    /// The cluster's directory.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn sandbox(&self) -> &Sandbox {
        &self.sandbox.as_ref().expect("it is taken only by drop").0
    }

    /// The sandbox, for actions that have no method here.
    pub(crate) fn sandbox_mut(&mut self) -> &mut Sandbox {
        &mut self.sandbox.as_mut().expect("it is taken only by drop").0
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let Some((sandbox, logs)) = self.sandbox.take() else {
            return;
        };
        drop(logs);
        // This needs a runtime of its own, because it may run within another one that may be unwinding.
        let ended = std::thread::spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(sandbox.down(false, &silent))
        });
        match ended.join() {
            Ok(Ok(())) => {}
            Ok(Err(error)) => eprintln!("the cluster in {} was not removed: {error}", self.dir.path().display()),
            Err(_) => eprintln!("the cluster in {} was not removed", self.dir.path().display()),
        }
    }
}

fn silent(_: &str) {}

/// The daemon of a cluster's nodes.
pub(crate) fn daemon() -> PathBuf {
    programs::program("synapsed")
}

/// Fails the test. A program that has ended during its start was not merely slow.
#[track_caller]
fn fail(what: &str, error: &Error) -> ! {
    let is_slow = matches!(error, Error::TimedOut { .. })
        || matches!(error, Error::NotReady { problem, .. } if !problem.starts_with("ended"));
    assert!(is_slow, "{what}: {error}");
    out_of_time(format!("{what}: {error}"))
}

/// First ports at which all ports for these nodes are free. Each process begins its search at another place, and
/// clusters of one process that start at the same time never try the same ports.
pub(crate) fn free_bases(nodes: usize) -> impl Iterator<Item = u16> {
    let count = (BASES.1 - BASES.0) / BASE_STRIDE;
    let own = u16::try_from(std::process::id() % u32::from(count)).expect("it is less than a number of ports");
    let nodes = u16::try_from(nodes).expect("clusters are small");
    (0..count)
        .map(move |_| BASES.0 + (own + LOOKED_AT.fetch_add(1, Ordering::Relaxed) % count) % count * BASE_STRIDE)
        .filter(|base| claim(*base))
        .filter(move |base| (0..nodes * NODE_STRIDE).all(|offset| is_free(base + offset)))
}

/// Ports look free until their cluster has started. So a process holds a socket of their name until it ends.
fn claim(base: u16) -> bool {
    let name = SocketAddr::from_abstract_name(format!("synapse-test-ports-{base}")).unwrap();
    UnixListener::bind_addr(&name).map(IntoRawFd::into_raw_fd).is_ok()
}

fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}
