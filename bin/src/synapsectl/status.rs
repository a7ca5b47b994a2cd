//! `status`: the state of a node, with the most important facts first.

mod others;

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use serde::Deserialize;

use crate::api::Reach;
use crate::exit::Exit;
use synapse_bin_console::Output;
use synapse_bin_console::columns::{bytes, counted, has_key, listed, row, seconds, table};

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
    #[serde(default)]
    feeds: Vec<crate::feed::Status>,
    archive: Option<Archive>,
    membership: Option<crate::node::Members>,
    /// A daemon that is not upgraded yet has only the next two.
    findings: Option<Vec<Finding>>,
    problems: Vec<String>,
    warnings: Vec<String>,
    #[serde(default)]
    notes: Vec<String>,
    peers: Vec<Peer>,
    #[serde(default)]
    other_nodes: Vec<others::OtherNode>,
    #[serde(default)]
    checks: Vec<Checked>,
}

#[derive(Deserialize)]
struct Finding {
    severity: String,
    what: String,
    hint: Option<String>,
    effects: Vec<String>,
}

#[derive(Deserialize)]
struct Checked {
    check: String,
    ended: u64,
    failure: Option<String>,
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
    #[serde(default)]
    holding: bool,
    #[serde(default)]
    reads_no_server: bool,
    hint: Option<String>,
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

/// Exits with 1 if something is blocked on any node, or a cell is down.
pub(crate) fn run(reach: &Reach, output: Output) -> anyhow::Result<Exit> {
    let (status, body) = reach.ask::<Status>("/v1/status")?;
    output.pass(&body, || text(&status))?;
    let well = status.problems.is_empty() && !matches!(status.state.as_str(), "degraded" | "stopped");
    Ok(Exit::of_check(
        well && !status.findings.iter().flatten().any(Finding::is_problem),
    ))
}

fn text(status: &Status) -> String {
    let Status {
        node,
        cluster,
        version,
        pg_version,
        slot,
        ..
    } = status;
    let state = status.state.to_uppercase();
    let mode = status
        .schema_changes
        .as_ref()
        .map(|it| format!(", schema changes: {it}"));
    let mode = mode.unwrap_or_default();
    let mut lines = vec![format!(
        "{node}  {state}  cluster {cluster}, PostgreSQL {pg_version}{mode}, synapsed {version}"
    )];
    if let Some(findings) = &status.findings {
        lines.extend(findings.iter().map(Finding::text));
    } else {
        lines.extend(status.problems.iter().map(|it| format!("PROBLEM: {it}")));
        lines.extend(status.warnings.iter().map(|it| format!("warning: {it}")));
    }
    lines.extend(status.notes.iter().map(|it| format!("note: {it}")));
    lines.extend(status.membership.iter().map(|it| format!("members    {}", it.line())));
    let idle = status.peers.iter();
    let idle = idle.filter(|it| it.holding || it.state == "held" || it.reads_no_server);
    let idle = Vec::from_iter(idle.map(|it| it.node.as_str()).chain(others::idle(&status.other_nodes)));
    lines.extend(status.membership.iter().flat_map(|it| it.region_lines(&idle)));
    lines.extend(status.writer.iter().map(|it| format!("writer     {it}")));
    lines.extend(status.feeds.iter().map(|it| format!("feed       {it}")));
    lines.extend(status.sharding.iter().flat_map(crate::cell::lines));
    let (confirmed, retained) = (&slot.confirmed_lsn, bytes(slot.retained_bytes));
    let (journal, limit) = (bytes(status.journal_bytes), bytes(status.journal_limit_bytes));
    lines.extend([
        format!("captured   {}", status.captured_lsn),
        format!(
            "slot       {}: confirmed {confirmed}, WAL retained {retained}",
            slot.name
        ),
        format!("journal    {journal} of {limit}"),
        format!("memory     {}", bytes(status.memory_bytes)),
        format!("conflicts  {}", status.conflicts.text()),
    ]);
    if status.displaced > 0 {
        let rows = counted(status.displaced, "row");
        lines.push(format!("displaced  {rows}; hint: SELECT * FROM synapse.displaced"));
    }
    if let Some(archive) = &status.archive {
        lines.push(format!("archive    {}", archive.text()));
        lines.extend(archive.backup.iter().map(|it| format!("backup     {}", it.newest())));
    }
    lines.extend(status.checks.iter().map(Checked::line));
    lines.join("\n") + "\n\n" + &peers(status) + &others::text(&status.other_nodes)
}

impl Finding {
    fn is_problem(&self) -> bool {
        self.severity == "problem"
    }

    fn text(&self) -> String {
        let label = if self.is_problem() { "PROBLEM" } else { "warning" };
        let hint = self.hint.iter().map(|hint| format!("; hint: {hint}"));
        let effects = self.effects.iter().map(|effect| format!("\n    with it: {effect}"));
        format!("{label}: {}{}", self.what, String::from_iter(hint.chain(effects)))
    }
}

impl Checked {
    fn line(&self) -> String {
        let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(self.ended));
        let outcome = if self.failure.is_some() { "FAILED" } else { "passed" };
        format!("check      {} {outcome} at {time}", self.check)
    }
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
        if self.total == 0 {
            return "0".to_owned();
        }
        let kinds = listed(self.by_kind.iter().map(|(kind, count)| format!("{kind} {count}")));
        let left_out = match self.left_out {
            0 => String::new(),
            count => format!(", {count} not in the log"),
        };
        format!("{} ({kinds}), {:.1}/s{left_out}", self.total, self.per_second)
    }
}

fn peers(status: &Status) -> String {
    if status.peers.is_empty() {
        return "no peers\n".to_owned();
    }
    let rows = status.peers.iter().map(|peer| {
        let clock = peer
            .clock_skew_seconds
            .map_or("-".to_owned(), |skew| format!("{skew:+.3} s"));
        let (lag, age) = peer.lag();
        row([peer.node.as_str(), &peer.state, &lag, &age, &peer.applied_lsn, &clock])
    });
    // What holds a link up is printed below the peer's line.
    let peers = table(["PEER", "STATE", "LAG", "AGE", "APPLIED", "CLOCK"], rows);
    let mut lines = peers.lines();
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

    /// What holds the link up and what would help, indented.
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
