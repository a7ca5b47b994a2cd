//! `status`: the state of a node, with the most important facts first.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::process::ExitCode;

use serde::Deserialize;

use crate::api::{PATIENCE, Reach};
use crate::exit::Exit;
use synapse_bin_console::Output;
use synapse_bin_console::columns::{aligned, bytes, counted, has_key, row, seconds};

#[derive(Deserialize)]
struct Status {
    node: String,
    cluster: String,
    state: String,
    version: String,
    pg_version: String,
    captured_lsn: String,
    slot: Slot,
    memory_bytes: u64,
    journal_bytes: u64,
    journal_limit_bytes: u64,
    conflicts: Conflicts,
    displaced: u64,
    schema_changes: Option<String>,
    writer: Option<crate::writer::Status>,
    sharding: Option<synapse_shard_cells::Overview>,
    archive: Option<Archive>,
    membership: Option<crate::node::Members>,
    problems: Vec<String>,
    warnings: Vec<String>,
    peers: Vec<Peer>,
}

#[derive(Deserialize)]
struct Archive {
    store: String,
    lag_bytes: u64,
    retained_bytes: Option<u64>,
    backup: Option<crate::backup::Status>,
}

#[derive(Deserialize)]
struct Slot {
    name: String,
    confirmed_lsn: String,
    retained_bytes: u64,
}

#[derive(Deserialize)]
struct Conflicts {
    total: u64,
    by_kind: BTreeMap<String, u64>,
    per_second: f64,
    left_out: u64,
}

#[derive(Deserialize)]
struct Peer {
    node: String,
    state: String,
    hint: Option<String>,
    #[serde(default)]
    problems: Vec<String>,
    applied_lsn: String,
    lag_bytes: u64,
    lag_seconds: f64,
    clock_skew_seconds: Option<f64>,
    waits_for: Option<String>,
    error: Option<PeerError>,
}

#[derive(Deserialize)]
struct PeerError {
    class: String,
    message: String,
    txn: Option<String>,
    table: Option<String>,
    key: serde_json::Value,
}

/// Exits with 1 if something is blocked that an operator must see.
pub(crate) fn run(reach: &Reach, output: Output) -> anyhow::Result<ExitCode> {
    let (status, body) = reach.ask::<Status>("/v1/status", PATIENCE)?;
    output.pass(&body, || text(&status))?;
    let well = status.problems.is_empty() && !matches!(status.state.as_str(), "degraded" | "stopped");
    Ok(if well { Exit::Done } else { Exit::No }.into())
}

fn text(status: &Status) -> String {
    let Status {
        node,
        state,
        cluster,
        version,
        pg_version,
        ..
    } = status;
    let mut text = format!(
        "{node}  {}  cluster {cluster}, PostgreSQL {pg_version}{}, synapsed {version}\n",
        state.to_uppercase(),
        status
            .schema_changes
            .as_ref()
            .map_or_else(String::new, |mode| format!(", schema changes: {mode}"))
    );
    let mut line = |args: std::fmt::Arguments<'_>| writeln!(text, "{args}").expect("writing to a String cannot fail");
    for problem in &status.problems {
        line(format_args!("PROBLEM: {problem}"));
    }
    for warning in &status.warnings {
        line(format_args!("warning: {warning}"));
    }
    let Slot {
        name,
        confirmed_lsn,
        retained_bytes,
    } = &status.slot;
    if let Some(members) = &status.membership {
        line(format_args!("members    {}", members.line()));
    }
    if let Some(writer) = &status.writer {
        line(format_args!("writer     {writer}"));
    }
    for text in status.sharding.iter().flat_map(crate::cell::lines) {
        line(format_args!("{text}"));
    }
    line(format_args!("captured   {}", status.captured_lsn));
    line(format_args!(
        "slot       {name}: confirmed {confirmed_lsn}, WAL retained {}",
        bytes(*retained_bytes)
    ));
    line(format_args!(
        "journal    {} of {}",
        bytes(status.journal_bytes),
        bytes(status.journal_limit_bytes)
    ));
    line(format_args!("memory     {}", bytes(status.memory_bytes)));
    line(format_args!("conflicts  {}", status.conflicts.text()));
    if status.displaced > 0 {
        let rows = counted(status.displaced, "row");
        line(format_args!("displaced  {rows}; hint: SELECT * FROM synapse.displaced"));
    }
    if let Some(archive) = &status.archive {
        line(format_args!("archive    {}", archive.text()));
        if let Some(backup) = &archive.backup {
            line(format_args!("backup     {}", backup.newest()));
        }
    }
    text.push('\n');
    text + &peers(status)
}

impl Archive {
    fn text(&self) -> String {
        let retained = self.retained_bytes.map(|it| format!(", WAL retained {}", bytes(it)));
        let retained = retained.unwrap_or_default();
        format!("{}: {} behind{retained}", self.store, bytes(self.lag_bytes))
    }
}

impl Conflicts {
    fn text(&self) -> String {
        let Conflicts {
            total,
            per_second,
            left_out,
            ..
        } = self;
        if *total == 0 {
            return "0".to_owned();
        }
        let kinds: Vec<String> = self
            .by_kind
            .iter()
            .map(|(kind, count)| format!("{kind} {count}"))
            .collect();
        let left_out = match left_out {
            0 => String::new(),
            _ => format!(", {left_out} not in the log"),
        };
        format!("{total} ({}), {per_second:.1}/s{left_out}", kinds.join(", "))
    }
}

fn peers(status: &Status) -> String {
    if status.peers.is_empty() {
        return "no peers\n".to_owned();
    }
    let mut rows = vec![row(["PEER", "STATE", "LAG", "AGE", "APPLIED", "CLOCK"])];
    rows.extend(status.peers.iter().map(|peer| {
        let clock = peer
            .clock_skew_seconds
            .map_or("-".to_owned(), |skew| format!("{skew:+.3} s"));
        let (lag, age) = peer.lag();
        row([peer.node.as_str(), &peer.state, &lag, &age, &peer.applied_lsn, &clock])
    }));
    // A peer's problems are printed below the peer's line.
    let table = aligned(&rows);
    let mut lines = table.lines();
    let mut text = lines.next().unwrap_or_default().to_owned() + "\n";
    for (line, peer) in lines.zip(&status.peers) {
        text += line;
        text += "\n";
        text += &peer.more();
    }
    text
}

impl Peer {
    /// How much of the peer's WAL is known to be missing here, and how old it is. Without a link nobody knows whether
    /// the peer has written more.
    fn lag(&self) -> (String, String) {
        if self.state == "connecting" && self.lag_bytes == 0 {
            ("-".to_owned(), "-".to_owned())
        } else {
            (bytes(self.lag_bytes), seconds(self.lag_seconds))
        }
    }

    /// The peer's problems and what would help, indented.
    fn more(&self) -> String {
        let mut more = String::new();
        if let Some(waits_for) = &self.waits_for {
            more += &format!("    {waits_for}\n");
        }
        if let Some(error) = &self.error {
            more += &format!("    {}: {}\n", error.class, error.message.replace('\n', "\n    "));
            more += &error.place();
        }
        if let Some(hint) = &self.hint {
            more += &format!("    hint: {hint}\n");
        }
        for problem in &self.problems {
            more += &format!("    on {}: {problem}\n", self.node);
        }
        more
    }
}

impl PeerError {
    fn place(&self) -> String {
        let Some(txn) = &self.txn else { return String::new() };
        let table = self
            .table
            .as_ref()
            .map_or(String::new(), |table| format!(", table {table}"));
        let key = if has_key(&self.key) {
            format!(", key {}", self.key)
        } else {
            String::new()
        };
        format!("    transaction {txn}{table}{key}\n")
    }
}

#[cfg(test)]
mod tests;
