//! `cell restore`.

use anyhow::ensure;
use clap::Args;
use synapse_bin_console::Output;
use synapse_bin_console::columns::{row, table};
use synapse_engine_node::{Dsn, restore_cells};
use synapse_engine_setup::{Promoted, Restored, RestoredCell};

use super::obstacles;
use crate::exit::{Exit, Failure};

/// Make servers that were restored with `pitr-restore --target-point` the first nodes of a new cluster
///
/// It needs no daemon. It promotes the servers, and removes the old nodes from them. After an error, run it again.
#[derive(Args)]
pub(crate) struct Restore {
    /// The connection string of a superuser on a restored server. Repeat it for each cell
    #[arg(long = "server", value_name = "DSN", required = true)]
    servers: Vec<String>,
    /// Accept servers that were promoted already. Nothing must have been written to their tables since
    #[arg(long)]
    promoted: bool,
    /// Change them
    #[arg(long)]
    confirm: bool,
}

impl Restore {
    pub(super) async fn run(self, output: Output) -> anyhow::Result<()> {
        // The error of clap would repeat a password.
        let servers: Result<Vec<Dsn>, _> = self.servers.iter().map(|it| it.parse()).collect();
        let servers = servers.map_err(|error| Failure::new(Exit::Usage, format!("--server: {error}")))?;
        let promoted = if self.promoted {
            Promoted::Unchanged
        } else {
            Promoted::Unknown
        };
        let restored = restore_cells(&servers, promoted, self.confirm).await;
        let restored = restored.map_err(|error| Failure::new(Exit::Unreachable, error.to_string()))?;
        output.print(&restored, || text(&restored))?;
        let not = "the cluster was not restored";
        ensure!(restored.done, Failure::not_done(not, restored.obstacles.len()));
        Ok(())
    }
}

fn text(restored: &Restored) -> String {
    let line = |it: &RestoredCell| row([&it.cell, &it.shards.to_string(), &it.point]);
    let cells = table(["CELL", "SHARDS", "RESTORE POINT"], restored.cells.iter().map(line));
    let next = restored.cells.first().filter(|_| restored.done).map(|it| {
        format!(
            "Now run `synapsed prepare` for each server, and start its daemon with an empty data-dir and max-nodes = {}. Begin with main.\n",
            it.max_nodes
        )
    });
    [cells, obstacles(&restored.obstacles), next.unwrap_or_default()].concat()
}
