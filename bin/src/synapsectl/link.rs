//! `link`: pauses and resumes links, for maintenance and tests.

use clap::{Args, Subcommand};
use serde::Deserialize;
use serde_json::json;

use crate::api::Reach;
use crate::exit::Exit;
use synapse_bin_console::Output;

/// Pause and resume replication from one node to another
#[derive(Subcommand)]
pub(crate) enum Link {
    /// Pause replication from one node to another, until it is resumed
    Hold(Direction),
    /// Resume replication from one node to another
    Resume(Direction),
}

/// One direction between two nodes.
#[derive(Args)]
pub(crate) struct Direction {
    /// The node that sends
    #[arg(long)]
    from: String,
    /// The node that receives
    #[arg(long)]
    to: String,
}

#[derive(Deserialize)]
struct Done {
    from: String,
    to: String,
    held: bool,
}

impl Link {
    pub(crate) fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let (path, Direction { from, to }) = match self {
            Link::Hold(direction) => ("/v1/link/hold", direction),
            Link::Resume(direction) => ("/v1/link/resume", direction),
        };
        let (done, body) = reach.change::<Done>(path, &json!({ "from": from, "to": to }))?;
        output.pass(&body, || {
            let how = if done.held { "is on hold" } else { "goes on" };
            format!("shipping from {} to {} {how}\n", done.from, done.to)
        })?;
        Ok(Exit::Done)
    }
}
