//! `apply`: transactions that a node cannot apply.

use clap::Subcommand;
use serde::Deserialize;
use serde_json::json;

use crate::api::Reach;
use crate::exit::Exit;
use synapse_bin_console::Output;
use synapse_bin_console::columns::has_key;

/// List, retry or skip transactions that a node cannot apply
#[derive(Subcommand)]
pub(crate) enum Apply {
    /// List the transactions that cannot be applied, with the reason
    List,
    /// Retry stopped transactions, after the cause has been fixed
    Retry {
        /// Only transactions from this node
        #[arg(long)]
        from: Option<String>,
    },
    /// Skip a transaction; synapse.skipped keeps its changes
    Skip {
        /// The node that the transaction comes from
        #[arg(long)]
        from: String,
        /// The transaction, as `apply list` shows it
        #[arg(long)]
        txn: String,
        /// Really skip it: this node will lack its changes
        #[arg(long)]
        confirm: bool,
    },
}

#[derive(Deserialize)]
struct Stopped {
    from: String,
    txn: String,
    class: String,
    message: String,
    table: Option<String>,
    key: serde_json::Value,
}

#[derive(Deserialize)]
struct Retried {
    retried: Vec<String>,
}

#[derive(Deserialize)]
struct Skipped {
    skipped: String,
}

impl Apply {
    pub(crate) fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        match self {
            Apply::List => {
                let (stopped, body) = reach.ask::<Vec<Stopped>>("/v1/apply")?;
                output.pass(&body, || text(&stopped))?;
            }
            Apply::Retry { from } => {
                let (done, body) = reach.change::<Retried>("/v1/apply/retry", &json!({ "from": from }))?;
                output.pass(&body, || match done.retried.is_empty() {
                    true => "nothing is stopped\n".to_owned(),
                    false => format!("retrying transactions from {}\n", done.retried.join(", ")),
                })?;
            }
            Apply::Skip { from, txn, confirm } => {
                let request = json!({ "from": from, "txn": txn, "confirm": confirm });
                let (done, body) = reach.change::<Skipped>("/v1/apply/skip", &request)?;
                output.pass(&body, || {
                    format!("skipped {}; synapse.skipped keeps it\n", done.skipped)
                })?;
            }
        }
        Ok(Exit::Done)
    }
}

fn text(stopped: &[Stopped]) -> String {
    if stopped.is_empty() {
        return "nothing is stopped\n".to_owned();
    }
    let line = |stop: &Stopped| {
        let table = stop
            .table
            .as_ref()
            .map_or(String::new(), |table| format!("  table {table}"));
        let key = if has_key(&stop.key) {
            format!("  key {}", stop.key)
        } else {
            String::new()
        };
        format!(
            "from {}  {}{table}{key}\n    {}: {}\n",
            stop.from, stop.txn, stop.class, stop.message
        )
    };
    stopped.iter().map(line).collect()
}
