use std::process::ExitCode;

use clap::Args;
use serde_json::json;
use synapse_backup_catalog::Point;
use synapse_bin_backup::Place;
use synapse_bin_console::{Output, columns};

use crate::list::moment;

/// Lists the restore points of all cells.
#[derive(Args)]
pub(crate) struct Points {
    #[command(flatten)]
    place: Place,
    /// Show so many of the newest points, besides those with a name
    #[arg(long, default_value_t = 10, value_name = "N")]
    newest: usize,
}

impl Points {
    pub(crate) async fn run(self, output: Output) -> anyhow::Result<ExitCode> {
        let points = self.place.archive().await?.points(self.newest).await?;
        let shown =
            |it: &Point| json!({ "time": moment(it.time), "name": it.name, "nodes": it.nodes, "target": it.target });
        output.print(&Vec::from_iter(points.iter().map(shown)), || {
            let row = |it: &Point| {
                vec![
                    moment(it.time),
                    it.name.clone().unwrap_or_default(),
                    it.nodes.join(" "),
                    it.target.clone(),
                ]
            };
            let head = columns::row(["time", "name", "in the archives of", "in the WAL"]);
            columns::aligned(&Vec::from_iter([head].into_iter().chain(points.iter().map(row))))
        })?;
        Ok(ExitCode::SUCCESS)
    }
}
