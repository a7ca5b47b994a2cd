//! The report as Markdown.

use std::fmt::Write as _;

use super::{Benchmark, Report, Row};
use crate::measure::{Aim, Better, Side};

/// Renders the whole file.
pub(super) fn render(report: &Report) -> String {
    let machine = &report.machine;
    let mut text = format!(
        "# Benchmarks\n\n\
         - machine: {}, {} cores, {} MiB; Linux {}; load average before: {}\n\
         - versions: PostgreSQL {}, SynapseDB {}, sources at {}\n\
         - daemon: {}\n\
         - started {}; rounds: {}{}\n\n\
         Medians of the rounds. What counts is the ratio of ours to native replication, or to the peer that a case names, \
         measured in turn on this machine; absolute numbers \
         are context. The output of every program is in `raw/`, every round's value in `report.json`.\n",
        machine.cpu,
        machine.cores,
        machine.memory_mib,
        machine.kernel,
        machine.load_before,
        machine.postgres,
        machine.synapse,
        machine.commit,
        machine.daemon,
        machine.started,
        report.rounds,
        if report.quick {
            "; **quick: small loads, numbers of little worth**"
        } else {
            ""
        },
    );
    for benchmark in &report.benchmarks {
        text.push_str(&section(benchmark));
    }
    text
}

fn section(benchmark: &Benchmark) -> String {
    let mut text = format!("\n## {}\n\n", benchmark.name.as_str());
    let of_row = |row: &Row, side: Side| {
        row.sides
            .iter()
            .find(|values| values.side == side)
            .map(|values| values.median)
    };
    let measured = |side: &Side| benchmark.rows.iter().any(|row| of_row(row, *side).is_some());
    let sides: Vec<Side> = Side::ALL.into_iter().filter(measured).collect();
    let names: Vec<&str> = sides.iter().map(|side| side.name()).collect();
    let other = if sides.contains(&Side::Peer) {
        Side::Peer
    } else {
        Side::Native
    };
    let mut lines = vec![
        format!(
            "| case | measured | better | {} | ours / {} | aim |",
            names.join(" | "),
            other.name()
        ),
        format!("|---|---|---|{}---:|---|", "---:|".repeat(sides.len())),
    ];
    for row in &benchmark.rows {
        let better = match row.metric.better {
            Better::Lower => "lower",
            Better::Higher => "higher",
        };
        let cells: Vec<String> = sides
            .iter()
            .map(|side| of_row(row, *side).map(number).unwrap_or_default())
            .collect();
        let ratio = row.ratio.map(|ratio| format!("**{ratio:.2}**")).unwrap_or_default();
        let (metric, unit) = (row.metric.name, row.metric.unit);
        lines.push(format!(
            "| {} | {metric}, {unit} | {better} | {} | {ratio} | {} |",
            row.case,
            cells.join(" | "),
            aim(row)
        ));
    }
    for line in lines.iter().chain([&String::new()]) {
        writeln!(text, "{line}").expect("writing to a string cannot fail");
    }
    for note in &benchmark.notes {
        writeln!(text, "- {note}").expect("writing to a string cannot fail");
    }
    for failure in &benchmark.failures {
        let first = failure.lines().next().unwrap_or_default();
        writeln!(text, "- **Failed:** {first}").expect("writing to a string cannot fail");
    }
    text
}

/// The row's target with its verdict. Empty without a target.
pub(super) fn aim(row: &Row) -> String {
    let limit = match row.metric.aim {
        Some(Aim::RatioAtMost(limit)) => format!("≤ {limit:.2}"),
        Some(Aim::RatioAtLeast(limit)) => format!("≥ {limit:.2}"),
        Some(Aim::OursAtMost(limit)) => format!("ours ≤ {}", number(limit)),
        Some(Aim::OursAtLeast(limit)) => format!("ours ≥ {}", number(limit)),
        None => return String::new(),
    };
    let verdict = match row.met {
        Some(true) => ": met",
        Some(false) => ": **missed**",
        None => "",
    };
    limit + verdict
}

/// Formats a number with three significant digits.
pub(super) fn number(value: f64) -> String {
    match value.abs() {
        magnitude if magnitude >= 100.0 => format!("{value:.0}"),
        magnitude if magnitude >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}
