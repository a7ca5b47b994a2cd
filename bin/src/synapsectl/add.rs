//! `node add`: the tokens with which new nodes join.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use serde::Deserialize;
use serde_json::json;
use synapse_engine_identity::{CellName, NodeId};

use crate::api::Reach;
use crate::exit::{Exit, Failure};
use synapse_bin_console::Output;

/// Print a single-use command with which a new node gets its certificate and joins the cluster
#[derive(Args)]
pub(crate) struct AddOptions {
    /// The name that the new node must have [default: any that is free]. Use a failed node's name to replace it. Several names
    /// give a command each
    #[arg(value_name = "NODE")]
    names: Vec<NodeId>,
    /// The cell that the nodes join. It may be a new one [default: that of the replaced node, or main]
    #[arg(long)]
    cell: Option<CellName>,
    /// How long the command stays valid
    #[arg(long, default_value = "1h", value_parser = humantime::parse_duration)]
    valid: Duration,
    /// Print only the token, which `synapsed join` takes from $SYNAPSE_JOIN_TOKEN, too
    #[arg(long, short)]
    quiet: bool,
}

#[derive(Deserialize)]
struct Added {
    node: Option<String>,
    token: String,
    expires: String,
}

impl AddOptions {
    pub(crate) fn run(&self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let is_each_once = BTreeSet::from_iter(&self.names).len() == self.names.len();
        ensure!(is_each_once, Failure::new(Exit::Usage, "a node is named twice"));
        let names = self.names.iter().map(Some).chain(self.names.is_empty().then_some(None));
        let answers: anyhow::Result<Vec<_>> = names.map(|name| self.add(reach, name)).collect();
        let (added, bodies): (Vec<Added>, Vec<String>) = answers?.into_iter().unzip();
        let body = match &bodies[..] {
            [one] => one.clone(),
            several => format!("[{}]", several.join(",")),
        };
        let between = if self.quiet { "" } else { "\n" };
        output.pass(&body, || {
            Vec::from_iter(added.iter().map(|it| self.text(it))).join(between)
        })?;
        Ok(Exit::Done)
    }

    fn add(&self, reach: &Reach, name: Option<&NodeId>) -> anyhow::Result<(Added, String)> {
        let mut wanted = json!({ "node": name, "valid_seconds": self.valid.as_secs() });
        // A daemon of version 0.2.0 refuses the field.
        if let Some(cell) = self.cell {
            wanted["cell"] = json!(cell);
        }
        reach.change("/v1/node/add", &wanted)
    }

    fn text(&self, Added { node, token, expires }: &Added) -> String {
        let (node, command) = (
            node.as_deref().unwrap_or("One node"),
            "synapsed join --config synapse.toml",
        );
        match self.cell {
            _ if self.quiet => format!("{token}\n"),
            Some(cell) => format!(
                "{node} may join the cell {cell} until {expires}. Run this on its machine, whose server may be empty:\n\n\
                 {command} --admin-dsn 'host=/var/run/postgresql user=postgres' --token {token}\n"
            ),
            None => format!(
                "{node} may join until {expires}. Run this on its machine. Its configuration needs neither [tls] nor join.\n\
                 With --admin-dsn DSN it needs no configuration, and its server may be empty.\n\n\
                 {command} --token {token}\n"
            ),
        }
    }
}
