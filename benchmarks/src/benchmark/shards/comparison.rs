//! Lets two sides take turns under pgbench, checks what they have written, and reports the turns.

use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep_until};

use super::Bench;
use super::clients::{CLIENTS, Clients, Protocol};
use super::scripts::Script;
use super::system::System;
use super::turn::{Readings, Turn};
use crate::cpu::split::Part;
use crate::measure::{Metric, Outcome, Side};
use crate::pgbench::Length;
use crate::pgbench::log::Transaction;
use crate::report;

pub(super) const CPU: Metric = Metric::lower("CPU of all nodes for an operation", "µs");
pub(super) const BUSIEST: Metric = Metric::lower("CPU of the busiest node", "µs");
pub(super) const RATE: Metric = Metric::higher("operations", "1/s");
pub(super) const P50: Metric = Metric::lower("p50", "ms");
const P95: Metric = Metric::lower("p95", "ms");
const P99: Metric = Metric::lower("p99", "ms");
const OTHERS: Metric = Metric::higher("operations of the other client", "1/s");

/// These fill the pools and the caches of their connections, and do not count.
const WARM_UP: Length = Length::Transactions(120);
/// A turn's window leaves out this much of its start, where clients log in and prepare their statements.
const START: Duration = Duration::from_millis(250);
/// And this much of its end, so that the clients are still there for the second reading.
const END: Duration = Duration::from_millis(20);
/// Only writes by key change the sum of the balances, and each notes its amount.
const SUMS: [&str; 2] = [
    "SELECT coalesce(sum(balance), 0)::text FROM accounts",
    "SELECT coalesce(sum(delta), 0)::text FROM history",
];

/// What one side has to do in each turn.
pub(super) struct Load<'a> {
    pub(super) system: &'a System<'a>,
    /// At least one. Their scripts are of one kind.
    pub(super) measured: Vec<Clients>,
    /// Clients that only read, and whose operations are counted apart.
    pub(super) others: Option<Clients>,
}

/// The turns of both sides in one case.
#[derive(Debug)]
pub(super) struct Comparison {
    pub(super) case: &'static str,
    pub(super) turns: Vec<(Side, Turn)>,
}

impl Comparison {
    /// The machine's speed changes within seconds. Short turns let ours and its peer feel the same changes.
    pub(super) async fn run(bench: &Bench<'_>, case: &'static str, loads: [Load<'_>; 2]) -> anyhow::Result<Comparison> {
        let length = Duration::from_secs(bench.session.options.full_or_quick(2, 1));
        let mut sides = Vec::new();
        for (side, load) in [Side::Ours, Side::Peer].into_iter().zip(loads) {
            // The servers have no autovacuum, and a case must not pay for those before it.
            load.system.run_in_cells("VACUUM").await?;
            load.run(WARM_UP).await?;
            sides.push((side, load.rows().await?, load));
        }
        let mut turns = Vec::new();
        for _ in 0..bench.turns() {
            for (side, rows, load) in &mut sides {
                let (turn, operations) = load.take_turn(length).await?;
                *rows = rows.map(|rows| rows + operations);
                turns.push((*side, turn));
            }
        }
        for (_, rows, load) in &sides {
            load.check(*rows).await?;
        }
        Ok(Comparison { case, turns })
    }

    /// Both systems run one script, with the usual clients at each cell.
    pub(super) async fn of_script(
        bench: &Bench<'_>,
        case: &'static str,
        protocol: Protocol,
        script: &Script,
    ) -> anyhow::Result<Comparison> {
        let load = |(_, system)| Load::new(system, Clients::at_each_cell(system, protocol, script));
        Comparison::run(bench, case, bench.sides().map(load)).await
    }

    /// Our system is both sides, with one script for each.
    pub(super) async fn of_two_scripts(
        bench: &Bench<'_>,
        case: &'static str,
        scripts: [Script; 2],
    ) -> anyhow::Result<Comparison> {
        let load = |script| {
            Load::new(
                &bench.ours,
                Clients::at_each_cell(&bench.ours, Protocol::Prepared, &script),
            )
        };
        Comparison::run(bench, case, scripts.map(load)).await
    }

    /// Reports processor time. The metrics are [`CPU`] and [`BUSIEST`] with the case's aims.
    pub(super) fn report_cost(&self, outcome: &mut Outcome, cpu: Metric, busiest: Metric) {
        self.add(outcome, cpu, |turn| Some(turn.each(turn.window.total())));
        for part in Part::ALL {
            let metric = metric_of(part, CPU.unit);
            self.add(outcome, metric, |turn| Some(turn.each(turn.window.of(part))));
        }
        if self.turns.iter().any(|(_, turn)| turn.window.node_count() > 1) {
            self.add(outcome, busiest, |turn| Some(turn.each(turn.window.busiest())));
        }
        self.add(outcome, RATE, |turn| Some(turn.rate()));
        self.tell(outcome);
    }

    /// Reports rates and latencies. The metrics are [`RATE`] and [`P50`] with the case's aims.
    pub(super) fn report_speed(&self, outcome: &mut Outcome, rate: Metric, p50: Metric) {
        self.add(outcome, rate, |turn| Some(turn.rate()));
        for (metric, percent) in [(p50, 50), (P95, 95), (P99, 99)] {
            self.add(outcome, metric, |turn| turn.latency(percent));
        }
        self.add(outcome, OTHERS, |turn| {
            Some(turn.others? as f64 / turn.wall.as_secs_f64())
        });
        self.tell(outcome);
    }

    fn add(&self, outcome: &mut Outcome, metric: Metric, value: impl Fn(&Turn) -> Option<f64>) {
        for (side, turn) in &self.turns {
            if let Some(value) = value(turn) {
                outcome.add(self.case, metric, *side, value);
            }
        }
    }

    fn tell(&self, outcome: &mut Outcome) {
        outcome.note(format!("The sides take turns, and each figure is the median of a side's turns. So the parts of the CPU time need not add up. It is the exact time of all servers and daemons, without that of the clients. Unless the case says otherwise, each cell that has rows has {CLIENTS} clients of pgbench at its own endpoint, and these use all keys. The first {START:?} of their turn do not count."));
        report::tell(outcome, self.case);
    }
}

/// The processor time of a part.
pub(super) const fn metric_of(part: Part, unit: &'static str) -> Metric {
    let name = match part {
        Part::Backends => "of it backends",
        Part::Decoding => "of it decoding",
        Part::Endpoint => "of it endpoint",
        Part::Daemon => "of it the rest of the daemon",
    };
    Metric::lower(name, unit)
}

impl<'a> Load<'a> {
    pub(super) fn new(system: &'a System<'a>, measured: Vec<Clients>) -> Load<'a> {
        Load {
            system,
            measured,
            others: None,
        }
    }

    /// Also returns the number of all measured operations, within the window or not.
    async fn take_turn(&self, length: Duration) -> anyhow::Result<(Turn, usize)> {
        let began = Instant::now();
        let watch = async {
            sleep_until(began + START).await;
            let before = Readings::of(self.system)?;
            sleep_until(began + length - END).await;
            Ok(Readings::of(self.system)?.since(&before))
        };
        let ((measured, others), window) = tokio::try_join!(self.run(Length::Time(length)), watch)?;
        self.system.catch_up().await?;
        Ok((Turn::of(window, &measured, others.as_deref())?, measured.len()))
    }

    /// The transactions of the measured clients, and those of the others.
    async fn run(&self, length: Length) -> anyhow::Result<(Vec<Transaction>, Option<Vec<Transaction>>)> {
        let all = self.measured.iter().chain(&self.others).enumerate();
        let mut logs = try_join_all(all.map(|(number, clients)| clients.run(self.system, number, length))).await?;
        let others = self.others.as_ref().and_then(|_| logs.pop());
        Ok((logs.concat(), others))
    }

    /// The rows of the table that grows with each operation, if one does.
    async fn rows(&self) -> anyhow::Result<Option<usize>> {
        let Some(table) = self.measured.first().and_then(|clients| clients.script.grows) else {
            return Ok(None);
        };
        let count = format!("SELECT count(*)::text FROM {table}");
        Ok(Some(self.system.value(&count).await?.parse()?))
    }

    /// Fails if a commit is missing, or only a part of one is there.
    async fn check(&self, expected: Option<usize>) -> anyhow::Result<()> {
        let (label, rows) = (&self.system.label, self.rows().await?);
        anyhow::ensure!(
            rows == expected,
            "{label} has {rows:?} rows, and its clients made {expected:?}"
        );
        let (balances, deltas) = (self.system.value(SUMS[0]).await?, self.system.value(SUMS[1]).await?);
        anyhow::ensure!(
            balances == deltas,
            "{label} has balances of {balances}, and a history of {deltas}"
        );
        Ok(())
    }
}
