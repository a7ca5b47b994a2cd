//! `cell`.

use std::process::ExitCode;

use clap::Subcommand;
use synapse_bin_console::Output;
use synapse_bin_console::columns::{aligned, bytes, row};
use synapse_shard_mover::Cell as Status;

use crate::api::{PATIENCE, Reach};
use crate::exit::Exit;

/// Show the cells: groups of nodes that hold the same shards
#[derive(Subcommand)]
pub(crate) enum Cell {
    /// Show each cell's nodes, shards and move
    List,
}

impl Cell {
    pub(crate) fn run(self, reach: &Reach, output: Output) -> anyhow::Result<ExitCode> {
        let Cell::List = self;
        let (cells, body) = reach.ask::<Vec<Status>>("/v1/cells", PATIENCE)?;
        output.pass(&body, || text(&cells))?;
        Ok(Exit::Done.into())
    }
}

fn text(cells: &[Status]) -> String {
    let mut rows = vec![row(["CELL", "WRITER", "NODES", "SHARDS"])];
    rows.extend(cells.iter().map(|cell| {
        let nodes = Vec::from_iter(cell.nodes.iter().map(ToString::to_string)).join(",");
        let writer = cell.writer.map_or_else(|| "-".to_owned(), |it| it.to_string());
        let shards = cell
            .shards
            .as_deref()
            .map_or("?", |it| if it.is_empty() { "none" } else { it });
        row([cell.name.as_str(), &writer, &nodes, shards])
    }));
    let notes = cells.iter().filter_map(|cell| {
        let failure = || Some(format!("its last move has failed: {}", cell.progress.failure.as_ref()?));
        Some(format!("cell {}: {}\n", cell.name, doing(cell).or_else(failure)?))
    });
    aligned(&rows) + &String::from_iter(notes)
}

/// What a cell does about its move, or why it does not say.
pub(crate) fn doing(cell: &Status) -> Option<String> {
    let Some(it) = &cell.moving else {
        return cell.error.clone();
    };
    let progress = &cell.progress;
    let parts = [
        Some(format!(
            "shards {} from {} to {}: {}",
            it.shards, it.source, it.target, it.stage
        )),
        progress.doing.clone(),
        progress.sends.then(|| format!("{} sent", bytes(progress.bytes))),
        progress.waits_for.as_ref().map(|what| format!("waits for {what}")),
        progress.problem.clone(),
    ];
    Some(Vec::from_iter(parts.into_iter().flatten()).join(", "))
}
