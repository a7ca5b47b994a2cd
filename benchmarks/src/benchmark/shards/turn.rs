//! What one system has done and spent in one turn.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use super::system::System;
use crate::cpu::split::{Part, Reading, Split};
use crate::measure::{micros_each, millis};
use crate::pgbench::log::Transaction;
use crate::statistics::percentile;

/// What all nodes of a system had spent at one moment.
#[derive(Debug)]
pub(super) struct Readings {
    /// By the wall clock, because pgbench logs by that.
    at: SystemTime,
    nodes: Vec<Reading>,
}

/// The time between two readings, and what each node has spent in it.
#[derive(Debug)]
pub(super) struct Window {
    time: Range<SystemTime>,
    nodes: Vec<Split>,
}

/// The work of one window.
#[derive(Debug)]
pub(super) struct Turn {
    pub(super) window: Window,
    pub(super) operations: u64,
    /// How long the operations took together.
    pub(super) wall: Duration,
    /// Empty if the operations are the rows of one statement.
    pub(super) latencies: Vec<Duration>,
    /// The operations of clients that ran beside the measured ones.
    pub(super) others: Option<usize>,
}

impl Readings {
    pub(super) fn of(system: &System<'_>) -> anyhow::Result<Readings> {
        let began = SystemTime::now();
        let nodes = system.nodes.iter().map(|node| node.read());
        let nodes = nodes.collect::<anyhow::Result<_>>()?;
        let at = began + began.elapsed().unwrap_or_default() / 2;
        Ok(Readings { at, nodes })
    }

    pub(super) fn since(&self, before: &Readings) -> Window {
        let nodes = self.nodes.iter().zip(&before.nodes);
        Window {
            time: before.at..self.at,
            nodes: nodes.map(|(now, before)| now.since(before)).collect(),
        }
    }
}

impl Window {
    pub(super) fn length(&self) -> Duration {
        self.time.end.duration_since(self.time.start).unwrap_or_default()
    }

    pub(super) fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// The processor time of all nodes.
    pub(super) fn total(&self) -> Duration {
        self.nodes.iter().map(Split::total).sum()
    }

    /// The processor time of this part in all nodes.
    pub(super) fn of(&self, part: Part) -> Duration {
        self.nodes.iter().map(|node| node.of(part)).sum()
    }

    /// The processor time of the node that has spent the most.
    pub(super) fn busiest(&self) -> Duration {
        self.nodes.iter().map(Split::total).max().unwrap_or_default()
    }
}

impl Turn {
    /// Counts the transactions that have ended within the window. Fails if no measured one has.
    pub(super) fn of(window: Window, measured: &[Transaction], others: Option<&[Transaction]>) -> anyhow::Result<Turn> {
        let is_within = |transaction: &&Transaction| window.time.contains(&transaction.ended);
        let within = measured.iter().filter(is_within);
        let latencies = Vec::from_iter(within.map(|transaction| transaction.latency));
        anyhow::ensure!(
            !latencies.is_empty(),
            "no transaction has ended within {:?}",
            window.length()
        );
        Ok(Turn {
            operations: latencies.len().try_into()?,
            wall: window.length(),
            latencies,
            others: others.map(|others| others.iter().filter(is_within).count()),
            window,
        })
    }

    /// A time for each operation, in microseconds.
    pub(super) fn each(&self, time: Duration) -> f64 {
        micros_each(time, self.operations)
    }

    /// Operations a second.
    pub(super) fn rate(&self) -> f64 {
        self.operations as f64 / self.wall.as_secs_f64()
    }

    /// A percentile of the latencies, in milliseconds.
    pub(super) fn latency(&self, percent: usize) -> Option<f64> {
        percentile(&self.latencies, percent).map(millis)
    }
}

#[cfg(test)]
mod tests;
