//! The values that a benchmark hands to the report.

use std::time::Duration;

use serde::Serialize;

/// The system that was measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Side {
    /// SynapseDB.
    Ours,
    /// PostgreSQL's own logical replication, or its tools.
    Native,
    /// Another program for the same purpose. The case names it.
    Peer,
    /// A server that is not replicated.
    Alone,
}

impl Side {
    pub(crate) const ALL: [Side; 4] = [Side::Ours, Side::Native, Side::Peer, Side::Alone];

    /// The name as it appears in headings and file names.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Side::Ours => "ours",
            Side::Native => "native",
            Side::Peer => "peer",
            Side::Alone => "alone",
        }
    }
}

/// Whether low or high values are better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Better {
    /// Times and costs.
    Lower,
    /// Rates.
    Higher,
}

/// The project's target for a quantity.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Aim {
    /// An upper limit for the ratio of ours to native or peer.
    RatioAtMost(f64),
    /// A lower limit for that ratio.
    RatioAtLeast(f64),
    /// An upper limit for our own value, in the quantity's unit.
    OursAtMost(f64),
    /// A lower limit for our own value.
    OursAtLeast(f64),
}

impl Aim {
    /// `None` if the figure that it limits is missing.
    pub(crate) fn is_met(self, ours: Option<f64>, ratio: Option<f64>) -> Option<bool> {
        Some(match self {
            Aim::RatioAtMost(limit) => ratio? <= limit,
            Aim::RatioAtLeast(limit) => ratio? >= limit,
            Aim::OursAtMost(limit) => ours? <= limit,
            Aim::OursAtLeast(limit) => ours? >= limit,
        })
    }
}

/// A quantity.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Metric {
    pub(crate) name: &'static str,
    pub(crate) unit: &'static str,
    pub(crate) better: Better,
    pub(crate) aim: Option<Aim>,
}

impl Metric {
    pub(crate) const fn lower(name: &'static str, unit: &'static str) -> Metric {
        let better = Better::Lower;
        Metric {
            name,
            unit,
            better,
            aim: None,
        }
    }

    pub(crate) const fn higher(name: &'static str, unit: &'static str) -> Metric {
        let better = Better::Higher;
        Metric {
            name,
            unit,
            better,
            aim: None,
        }
    }

    /// Sets a target for the ratio of ours to native.
    pub(crate) const fn at_most(self, ratio: f64) -> Metric {
        self.with_aim(Aim::RatioAtMost(ratio))
    }

    pub(crate) const fn with_aim(self, aim: Aim) -> Metric {
        Metric { aim: Some(aim), ..self }
    }
}

/// One value of one round.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Sample {
    /// The variant of the benchmark, for example `half load`.
    pub(crate) case: &'static str,
    pub(crate) metric: Metric,
    pub(crate) side: Side,
    pub(crate) value: f64,
}

/// All results of one benchmark.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Outcome {
    /// What a reader must know to judge the numbers. Each note is at least one sentence.
    pub(crate) notes: Vec<String>,
    pub(crate) samples: Vec<Sample>,
    /// The errors of cases after which the benchmark went on. They make the run fail at its end.
    pub(crate) failures: Vec<String>,
}

impl Outcome {
    pub(crate) fn add(&mut self, case: &'static str, metric: Metric, side: Side, value: f64) {
        self.samples.push(Sample {
            case,
            metric,
            side,
            value,
        });
    }

    pub(crate) fn note(&mut self, text: impl Into<String>) {
        let text = text.into();
        if !self.notes.contains(&text) {
            self.notes.push(text);
        }
    }
}

/// `total` divided by `count`, in microseconds.
pub(crate) fn micros_each(total: Duration, count: u64) -> f64 {
    total.as_secs_f64() * 1e6 / count.max(1) as f64
}

pub(crate) fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}
