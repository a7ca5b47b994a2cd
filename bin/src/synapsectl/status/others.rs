//! The nodes of other cells, in `status`.

use serde::Deserialize;
use synapse_bin_console::columns::{bytes, row, seconds, table};

#[derive(Deserialize)]
pub(super) struct OtherNode {
    node: String,
    cell: String,
    status: Option<Glance>,
}

#[derive(Deserialize)]
struct Glance {
    state: String,
    is_writer: bool,
    links: Vec<Link>,
    archive: Option<Archive>,
}

#[derive(Deserialize)]
struct Link {
    lag_bytes: u64,
}

#[derive(Deserialize)]
struct Archive {
    lag_bytes: u64,
    backup_age_seconds: Option<f64>,
}

/// Those that answer, and do not replicate.
pub(super) fn idle(all: &[OtherNode]) -> impl Iterator<Item = &str> {
    let is_idle = |it: &Glance| matches!(it.state.as_str(), "starting" | "copying" | "stopped");
    let idle = all.iter().filter(move |it| it.status.as_ref().is_some_and(is_idle));
    idle.map(|it| it.node.as_str())
}

pub(super) fn text(all: &[OtherNode]) -> String {
    if all.is_empty() {
        return String::new();
    }
    let line = |OtherNode { node, cell, status }: &OtherNode| {
        let Some(it) = status else {
            return row([cell, node, "no answer"]);
        };
        let state = format!("{}{}", it.state, if it.is_writer { ", writer" } else { "" });
        let lag = bytes(it.links.iter().map(|link| link.lag_bytes).max().unwrap_or(0));
        let archive = it.archive.as_ref();
        let behind = archive.map_or_else(|| "-".to_owned(), |it| format!("{} behind", bytes(it.lag_bytes)));
        let backup = archive.and_then(|it| it.backup_age_seconds);
        let backup = backup.map_or_else(|| "none".to_owned(), |age| format!("{} old", seconds(age)));
        row([cell, node, &state, &lag, &behind, &backup])
    };
    let nodes = table(
        ["CELL", "NODE", "STATE", "LAG", "ARCHIVE", "BACKUP"],
        all.iter().map(line),
    );
    format!("\n{nodes}")
}
