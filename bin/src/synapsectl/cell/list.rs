//! `cell list`.

use serde_json::Value;
use synapse_bin_console::Output;
use synapse_bin_console::columns::{bytes, listed, row, table};
use synapse_shard_cells::{Cell, Rebalancing};

use super::{balance, note};
use crate::api::Reach;

const HEADING: [&str; 9] = [
    "CELL", "WRITER", "NODES", "CAPACITY", "SHARDS", "SIZE", "WRITES/S", "ACTIVE", "HEALTH",
];

pub(super) fn run(reach: &Reach, output: Output, with_shards: bool) -> anyhow::Result<()> {
    let (cells, body) = reach.ask::<Vec<Cell>>("/v1/cells")?;
    // The table says so if `main` does not answer.
    let rebalancing: Option<Rebalancing> = reach.ask("/v1/shards/rebalancing").ok().map(|(it, _)| it);
    let (status, _) = reach.ask::<Value>("/v1/status")?;
    output.pass(&body, || {
        let rows = cells.iter().map(|cell| line(cell, rebalancing.as_ref(), &status));
        let shards = cells.iter().filter(|_| with_shards).filter_map(|cell| {
            let shards = cell.shards.as_deref().filter(|it| !it.is_empty())?;
            Some(format!("cell {} has the shards {shards}\n", cell.name))
        });
        let notes = cells
            .iter()
            .filter_map(|cell| Some(format!("cell {}: {}\n", cell.name, note(cell)?)));
        let balance = rebalancing.as_ref().filter(|_| cells.len() > 1).map(balance);
        table(HEADING, rows) + &String::from_iter(shards.chain(notes).chain(balance))
    })?;
    Ok(())
}

fn line(cell: &Cell, rebalancing: Option<&Rebalancing>, status: &Value) -> Vec<String> {
    let known = |text: Option<String>| text.unwrap_or_else(|| "?".to_owned());
    row([
        cell.name.as_str(),
        &cell.writer.map_or_else(|| "-".to_owned(), |it| it.to_string()),
        &Vec::from_iter(cell.nodes.iter().map(ToString::to_string)).join(","),
        &known(rebalancing.map(|it| it.settings.capacity(cell.name).to_string())),
        &known(cell.counts().map(|(served, _)| served.to_string())),
        &known(cell.usage.map(|it| bytes(it.bytes))),
        &known(cell.usage.map(|it| it.writes_per_second.to_string())),
        &known(cell.usage.map(|it| it.active.to_string())),
        &health(cell, status),
    ])
}

fn health(cell: &Cell, status: &Value) -> String {
    let of = |list: &str, node: &str| status[list].as_array()?.iter().find(|it| it["node"] == node);
    let trouble = |node: &str| {
        let said = match (of("peers", node), of("other_nodes", node)) {
            (Some(peer), _) => Some(peer).filter(|it| it["health"] != "failed"),
            (None, Some(other)) => other.get("status").filter(|it| !it.is_null()),
            (None, None) => Some(status),
        };
        let has = |list: &str| said.and_then(|it| it[list].as_array()).is_some_and(|it| !it.is_empty());
        let checks = said.and_then(|it| it["checks"].as_array()).into_iter().flatten();
        let warns = match of("other_nodes", node) {
            Some(_) => has("warnings"),
            None => checks.into_iter().any(|it| !it["failure"].is_null()),
        };
        match said {
            None => Some(format!("{node} does not answer")),
            Some(_) if has("problems") => Some(format!("{node} has a problem")),
            Some(_) => warns.then(|| format!("{node} has a warning")),
        }
    };
    let no_writer = cell.error.as_ref().map(|_| "no writer".to_owned());
    let all = listed(
        no_writer
            .into_iter()
            .chain(cell.nodes.iter().filter_map(|node| trouble(node.as_str()))),
    );
    if all.is_empty() { "ok".to_owned() } else { all }
}
