//! The longest path: how long a statement would compute if each node had a machine of its own.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;

use crate::cpu::{self, Threads};
use crate::measure::{Metric, Outcome, Side, millis};
use crate::ours::Ours;
use crate::plain::PlainServer;

pub(super) const METHOD: &str = "The longest path is CPU time. Ours is that of the busiest server, of the endpoint's daemon, and of the busier of the other two daemons. The rest of a statement runs in a cell's server, and counts with that cell's part. So the figure is too low by as much as another cell's part is longer. For `postgres_fdw` it is the busiest remote server and the coordinator.";
pub(super) const PATH: Metric = Metric::lower("longest path", "ms");
const ALL: Metric = Metric::lower("CPU of all servers and daemons", "ms");
const WALL: Metric = Metric::lower("wall time", "ms");

/// The processes of one side.
#[derive(Debug)]
pub(super) struct Processes {
    /// The data directories of the servers that work at the same time.
    servers: Vec<PathBuf>,
    coordinator: Option<PathBuf>,
    /// The endpoint's is the first.
    daemons: Vec<i32>,
}

/// What a side's processes had spent at one moment.
#[derive(Debug)]
pub(super) struct Reading {
    servers: Vec<Duration>,
    coordinator: Duration,
    daemons: Vec<Threads>,
    at: Instant,
}

/// What one run of a statement costs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    pub(super) path: Duration,
    all: Duration,
    pub(super) wall: Duration,
}

impl Processes {
    pub(super) fn of_cells(ours: &Ours) -> anyhow::Result<Processes> {
        let servers: Vec<_> = ours.nodes().into_iter().map(|node| node.data_dir).collect();
        let daemon = |index| ours.record_of(index)?.engine_pid.context("the daemon does not run");
        let daemons = (0..servers.len()).map(daemon).collect::<anyhow::Result<_>>()?;
        Ok(Processes {
            servers,
            coordinator: None,
            daemons,
        })
    }

    /// A plain server, and the servers that it asks.
    pub(super) fn of_plain(server: &PlainServer, remotes: &[PlainServer]) -> Processes {
        Processes {
            servers: remotes.iter().map(|remote| remote.data_dir.clone()).collect(),
            coordinator: Some(server.data_dir.clone()),
            daemons: Vec::new(),
        }
    }

    pub(super) fn read(&self) -> anyhow::Result<Reading> {
        let servers = self.servers.iter().map(|server| cpu::of_server_exactly(server));
        let coordinator = self.coordinator.as_deref().map(cpu::of_server_exactly);
        let daemons = self.daemons.iter().copied().map(Threads::of);
        Ok(Reading {
            servers: servers.collect::<anyhow::Result<_>>()?,
            coordinator: coordinator.transpose()?.unwrap_or_default(),
            daemons: daemons.collect::<anyhow::Result<_>>()?,
            at: Instant::now(),
        })
    }

    /// The mean of the runs since a reading.
    pub(super) fn cost(&self, before: &Reading, runs: u32) -> anyhow::Result<Cost> {
        let wall = before.at.elapsed();
        let now = self.read()?;
        let servers = now.servers.iter().zip(&before.servers);
        let servers: Vec<_> = servers.map(|(now, before)| now.saturating_sub(*before)).collect();
        let daemons = now.daemons.iter().zip(&before.daemons);
        let mut daemons = daemons.map(|(now, before)| now.since(before));
        let serial = now.coordinator.saturating_sub(before.coordinator) + daemons.next().unwrap_or_default();
        let daemons: Vec<_> = daemons.collect();
        let busiest = |times: &[Duration]| times.iter().copied().max().unwrap_or_default();
        Ok(Cost {
            path: (serial + busiest(&servers) + busiest(&daemons)) / runs,
            all: (serial + servers.iter().chain(&daemons).sum::<Duration>()) / runs,
            wall: wall / runs,
        })
    }
}

impl Cost {
    /// `path` is [`PATH`] with the case's target.
    pub(super) fn report(self, outcome: &mut Outcome, case: &'static str, path: Metric, side: Side) {
        for (metric, time) in [(path, self.path), (ALL, self.all), (WALL, self.wall)] {
            outcome.add(case, metric, side, millis(time));
        }
    }
}
