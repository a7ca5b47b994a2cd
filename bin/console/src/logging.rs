//! Logs on stderr.

use clap::ValueEnum;
use tracing_subscriber::EnvFilter;

/// How log lines look.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Format {
    /// For people.
    Text,
    /// One JSON object a line.
    Json,
}

/// Crates of released versions that were divided or renamed, each with the crates that it became. A filter that names the old crate
/// also applies to the new ones.
const DIVIDED: &[(&str, &[&str])] = &[
    (
        "synapse_engine_node",
        &[
            "synapse_engine_context",
            "synapse_engine_links",
            "synapse_engine_capture",
            "synapse_engine_apply",
            "synapse_engine_compare",
            "synapse_engine_policies",
            "synapse_engine_membership",
            "synapse_engine_join",
            "synapse_engine_schema",
        ],
    ),
    ("synapse_engine_apply", &["synapse_engine_statements"]),
    ("synapse_engine_session", &["synapse_engine_statements"]),
    ("synapse_engine_local", &["synapse_engine_context"]),
    ("synapse_engine_provision", &["synapse_engine_admin"]),
    ("synapse_shard_endpoint", &["synapse_shard_coordinator"]),
    ("synapse_shard_gate", &["synapse_shard_control"]),
    ("synapse_shard_mover", &["synapse_shard_cells"]),
];

/// This crate logs the retries and long waits of all others. So a filter that asks for one of them gets those too.
const RETRIES: &str = "synapse_wal_retry";

/// These libraries say much that is of use to their authors alone. A filter that names them shows it.
const QUIET: [&str; 3] = ["openraft", "foca", "rmcp"];

/// Logs to stderr: `info` and above, or what `SYNAPSE_LOG` says (`debug`, `synapse_engine_node=debug`, …).
pub fn start(format: Format) {
    let said = std::env::var("SYNAPSE_LOG").unwrap_or_default();
    let filter = match said.is_empty() {
        true => None,
        false => EnvFilter::try_new(with_parts(&said)).ok(),
    };
    let filter = filter.unwrap_or_else(|| EnvFilter::new(with_parts("info")));
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // That would print to stderr too, and panic in the task that logs while the disk is full.
        .log_internal_errors(false)
        .with_target(false);
    match format {
        Format::Text => lines
            .with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()))
            .init(),
        Format::Json => lines.json().init(),
    }
}

/// Extends the filter: what it says about a divided crate also applies to its parts. The directives for the parts come
/// first, because the last one that matches wins.
fn with_parts(filter: &str) -> String {
    let of_parts = filter.split(',').flat_map(|directive| {
        let target = directive.trim().split(['=', ':', '[']).next().unwrap_or_default();
        let parts = DIVIDED.iter().filter(move |(whole, _)| *whole == target);
        parts.flat_map(move |(whole, parts)| parts.iter().map(move |part| directive.replacen(whole, part, 1)))
    });
    let quiet = QUIET.iter().filter(|library| !filter.contains(**library));
    let mut all: Vec<String> = quiet.map(|library| format!("{library}=off")).collect();
    all.extend(of_parts);
    all.extend(filter.split(',').filter_map(|directive| {
        let (target, level) = directive.trim().rsplit_once('=').unwrap_or((directive.trim(), "trace"));
        (target.starts_with("synapse_") && !["off", "error"].contains(&level)).then(|| format!("{RETRIES}={level}"))
    }));
    all.push(filter.to_owned());
    all.join(",")
}

#[cfg(test)]
mod tests;
