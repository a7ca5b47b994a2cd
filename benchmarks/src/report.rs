//! The report: samples grouped by case and metric, with medians and ratios.

mod markdown;
mod progress;

use std::path::Path;

use anyhow::Context;
use serde::Serialize;

use crate::benchmark::Name;
use crate::machine::Machine;
use crate::measure::{Metric, Outcome, Sample, Side};
use crate::options::Options;
use crate::statistics::median;

pub(crate) use progress::tell;

/// The results of one run.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    machine: Machine,
    rounds: u32,
    quick: bool,
    benchmarks: Vec<Benchmark>,
}

/// The results of one benchmark.
#[derive(Debug, Serialize)]
struct Benchmark {
    name: Name,
    notes: Vec<String>,
    rows: Vec<Row>,
    failures: Vec<String>,
}

/// One metric of one case.
#[derive(Clone, Debug, PartialEq, Serialize)]
struct Row {
    case: &'static str,
    metric: Metric,
    sides: Vec<Values>,
    /// The median of ours divided by the median of native or the peer. `None` if one was not measured or the divisor is
    /// zero.
    ratio: Option<f64>,
    /// Whether the project's target is met. `None` without a target, or without the figure that it limits.
    met: Option<bool>,
}

/// The values of one side, round by round.
#[derive(Clone, Debug, PartialEq, Serialize)]
struct Values {
    side: Side,
    median: f64,
    rounds: Vec<f64>,
}

impl Report {
    pub(crate) fn new(machine: Machine, options: &Options) -> Report {
        Report {
            machine,
            rounds: options.rounds(),
            quick: options.quick,
            benchmarks: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, name: Name, outcome: Outcome) {
        let rows = rows(&outcome.samples);
        self.benchmarks.push(Benchmark {
            name,
            notes: outcome.notes,
            rows,
            failures: outcome.failures,
        });
    }

    /// Writes `report.md` and `report.json`.
    pub(crate) fn write(&self, directory: &Path) -> anyhow::Result<()> {
        let json = serde_json::to_string_pretty(self).context("cannot write JSON")?;
        for (name, text) in [("report.json", json), ("report.md", markdown::render(self))] {
            let path = directory.join(name);
            std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(())
    }
}

/// Groups the samples into rows, in the order in which cases and metrics first appear.
fn rows(samples: &[Sample]) -> Vec<Row> {
    let mut keys: Vec<(&'static str, Metric)> = Vec::new();
    for sample in samples {
        let key = (sample.case, sample.metric);
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    keys.into_iter()
        .map(|(case, metric)| row(samples, case, metric))
        .collect()
}

fn row(samples: &[Sample], case: &'static str, metric: Metric) -> Row {
    let mut sides = Vec::new();
    for side in Side::ALL {
        let of_side = samples
            .iter()
            .filter(|s| s.case == case && s.metric == metric && s.side == side);
        let rounds: Vec<f64> = of_side.map(|sample| sample.value).collect();
        if let Some(median) = median(&rounds) {
            sides.push(Values { side, median, rounds });
        }
    }
    let of = |side: Side| {
        sides
            .iter()
            .find(|values| values.side == side)
            .map(|values| values.median)
    };
    let ratio = match (of(Side::Ours), of(Side::Native).or(of(Side::Peer))) {
        (Some(ours), Some(other)) if other != 0.0 => Some(ours / other),
        (_, _) => None,
    };
    let met = metric.aim.and_then(|aim| aim.is_met(of(Side::Ours), ratio));
    Row {
        case,
        metric,
        sides,
        ratio,
        met,
    }
}

#[cfg(test)]
mod tests;
