//! `node add`: the token with which a new node joins.

use std::time::Duration;

use clap::Args;
use serde::Deserialize;
use serde_json::json;
use synapse_engine_identity::NodeId;

use crate::api::Reach;
use crate::exit::Exit;
use synapse_bin_console::Output;

/// Print a single-use command with which a new node gets its certificate and joins the cluster
#[derive(Args)]
pub(crate) struct AddOptions {
    /// The name that the new node must have [default: any that is free]. Use a failed node's name to replace it
    #[arg(value_name = "NODE")]
    name: Option<NodeId>,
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
        let wanted = json!({ "node": self.name, "valid_seconds": self.valid.as_secs() });
        let (added, body) = reach.change::<Added>("/v1/node/add", &wanted)?;
        output.pass(&body, || {
            let Added { node, token, expires } = &added;
            if self.quiet {
                return format!("{token}\n");
            }
            let node = node.as_deref().unwrap_or("One node");
            format!(
                "{node} may join until {expires}. Run this on its machine. Its configuration needs neither [tls] nor join.\n\
                 With --admin-dsn DSN it needs no configuration, and its server may be empty.\n\n\
                 synapsed join --config synapse.toml --token {token}\n"
            )
        })?;
        Ok(Exit::Done)
    }
}
