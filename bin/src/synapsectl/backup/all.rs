//! `backup take --all` and `backup list --all`. A node that fails does not keep the others from their turn.

use serde::Serialize;
use serde_json::Value;
use synapse_bin_console::Output;
use synapse_bin_console::columns::{row, table};
use synapse_engine_identity::{CellName, NodeId};

use super::{Job, Listed};
use crate::api::Reach;
use crate::cells::Cells;
use crate::exit::Exit;

/// What one node has said.
#[derive(Serialize)]
struct OfNode<T> {
    cell: CellName,
    /// Null if no node of the cell has an archive.
    node: Option<NodeId>,
    result: Option<T>,
    error: Option<String>,
}

pub(super) async fn take(reach: &Reach, output: Output, full: bool) -> anyhow::Result<Exit> {
    let all = on_each(reach, async |reach| super::take(reach, full).await).await?;
    let line = |it: &OfNode<Job>| it.row(it.result.iter().map(Job::outcome).collect());
    output.print(&all, || table(["CELL", "NODE", "RESULT"], all.iter().map(line)))?;
    let is_done = |it: &OfNode<Job>| it.result.as_ref().is_some_and(|job| job.error.is_none());
    Ok(Exit::of_check(all.iter().all(is_done)))
}

pub(super) async fn list(reach: &Reach, output: Output) -> anyhow::Result<Exit> {
    let all = on_each(reach, async |reach| Ok(reach.ask::<Vec<Listed>>("/v1/backups")?.0)).await?;
    let lines = |it: &OfNode<Vec<Listed>>| match it.result.as_deref() {
        None => vec![it.row(Vec::new())],
        Some([]) => vec![it.row(row(["none"]))],
        Some(backups) => backups.iter().map(|backup| it.row(backup.row())).collect(),
    };
    let heading = ["CELL", "NODE", "BACKUP", "SINCE", "SIZE", "RESTORES FROM", "TO"];
    output.print(&all, || table(heading, all.iter().flat_map(lines)))?;
    // Without one cell no moment of the cluster can be restored.
    let has_backup = |cell| {
        let mut lists = all.iter().filter(|it| it.cell == cell).flat_map(|it| &it.result);
        lists.any(|backups| !backups.is_empty())
    };
    Ok(Exit::of_check(
        all.iter().all(|it| it.error.is_none() && has_backup(it.cell)),
    ))
}

async fn on_each<T>(reach: &Reach, ask: impl AsyncFn(&Reach) -> anyhow::Result<T>) -> anyhow::Result<Vec<OfNode<T>>> {
    let mut all = Vec::new();
    for way in Cells::default().ways(reach)? {
        let (cell, before) = (way.cell, all.len());
        for node in way.nodes {
            let reach = reach.via(node);
            synapse_bin_console::narrate(&format!("asking {node} of cell {cell}"));
            let said = match reach.ask::<Value>("/v1/status") {
                Ok((status, _)) if status["archive"].is_null() => continue,
                Ok(_) => ask(&reach).await,
                Err(error) => Err(error),
            };
            let error = said
                .as_ref()
                .err()
                .map(|error| format!("{error:#}").replace('\n', "; "));
            all.push(OfNode {
                cell,
                node: Some(node),
                result: said.ok(),
                error,
            });
        }
        if all.len() == before {
            let error = Some("no node of this cell has an archive".to_owned());
            all.push(OfNode {
                cell,
                node: None,
                result: None,
                error,
            });
        }
    }
    Ok(all)
}

impl<T> OfNode<T> {
    fn row(&self, rest: Vec<String>) -> Vec<String> {
        let node = self.node.map_or_else(|| "-".to_owned(), |it| it.to_string());
        let error = self.error.iter().map(|error| format!("FAILED: {error}"));
        [self.cell.to_string(), node]
            .into_iter()
            .chain(rest)
            .chain(error)
            .collect()
    }
}
