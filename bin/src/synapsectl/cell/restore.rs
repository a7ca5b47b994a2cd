//! `cell restore`.

use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use serde::Deserialize;
use serde_json::json;
use synapse_bin_console::columns::{listed, row, table};
use synapse_bin_console::{Output, narrate};
use synapse_engine_identity::{CellName, NodeId};
use synapse_engine_node::{Dsn, restore_cells};
use synapse_engine_setup::{Promoted, Restored, RestoredCell};

use super::obstacles;
use crate::api::Reach;
use crate::exit::{Exit, Failure};

/// The others may first have to go on without a majority.
const VACATE_TIMEOUT: Duration = Duration::from_secs(120);

/// Remove the nodes of a cell that has lost them all, and print the command that brings it back from its archive
///
/// With --server it needs no daemon, and makes servers that were restored with `pitr-restore --target-point` the first nodes of a
/// new cluster. It promotes them, and removes the old nodes from them. After an error, run it again.
#[derive(Args)]
pub(crate) struct Restore {
    /// The lost cell
    #[arg(required_unless_present = "servers", conflicts_with_all = ["servers", "promoted"])]
    cell: Option<CellName>,
    /// The name of its restored node [default: that of its first node]
    #[arg(long, requires = "cell")]
    node: Option<NodeId>,
    /// Print only the token
    #[arg(long, short, requires = "cell")]
    quiet: bool,
    /// The connection string of a superuser on a restored server. Repeat it for each cell
    #[arg(long = "server", value_name = "DSN")]
    servers: Vec<String>,
    /// Accept servers that were promoted already. Nothing must have been written to their tables since
    #[arg(long)]
    promoted: bool,
    /// Change them
    #[arg(long)]
    confirm: bool,
}

#[derive(Deserialize)]
struct Vacated {
    lost: Vec<String>,
    node: String,
    #[serde(default)]
    homes: Vec<String>,
    store: Option<String>,
    token: Option<String>,
    expires: Option<String>,
}

impl Restore {
    pub(super) async fn run(self, reach: &Reach, output: Output) -> anyhow::Result<()> {
        if let Some(cell) = self.cell {
            let request = json!({ "cell": cell, "node": self.node, "confirm": self.confirm });
            let ask = |reach: &Reach| reach.change_slowly::<Vacated>("/v1/cells/restore", &request, VACATE_TIMEOUT);
            let (it, body) = ask(reach).or_else(|error| match furthest(&error) {
                Some(node) => ask(&reach.via(node)),
                None => Err(error),
            })?;
            for home in &it.homes {
                narrate(&format!(
                    "warning: cell {cell} has shards whose home is {home}; hint: restore it on a machine there, with --set node.region"
                ));
            }
            output.pass(&body, || it.text(cell, self.quiet))?;
            ensure!(it.token.is_some(), Failure::unconfirmed("no node was removed"));
            return Ok(());
        }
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

impl Vacated {
    fn text(&self, cell: CellName, quiet: bool) -> String {
        let (node, store) = (&self.node, shell(self.store.as_deref().unwrap_or("URL")));
        match self.token.as_ref().zip(self.expires.as_ref()) {
            Some((token, _)) if quiet => format!("{token}\n"),
            Some((token, expires)) => format!(
                "Cell {cell} waits for {node} until {expires}. Run this on its machine. It shows what is lost, and needs --confirm:\n\n\
                 synapsed restore --config synapse.toml --store {store} --pgdata DIR --host IP \
                 --admin-dsn 'host=/var/run/postgresql user=postgres' --token {token}\n"
            ),
            None if self.lost.is_empty() => {
                format!("Cell {cell} has no node. {node} would restore it from its archive.\n")
            }
            None => format!(
                "{} would be removed for good, with all that cell {cell} has not archived. {node} would restore it.\n",
                listed(&self.lost)
            ),
        }
    }
}

/// Without a majority, only the node with the longest metadata log can remove others. A refusal names it.
fn furthest(refusal: &anyhow::Error) -> Option<NodeId> {
    let text = refusal.to_string();
    let (before, _) = text.split_once(" can go on without them")?;
    before.rsplit(' ').next()?.parse().ok()
}

fn shell(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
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
    let dropped = |it| format!("{it} was dropped with the schema synapse. Create it again when the cluster runs.\n");
    let dropped = restored.dropped.iter().map(dropped).collect();
    [cells, obstacles(&restored.obstacles), dropped, next.unwrap_or_default()].concat()
}
