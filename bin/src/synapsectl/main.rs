//! `synapsectl`: queries and controls a cluster, and runs local ones.

mod add;
mod api;
mod apply;
mod audit;
mod backup;
mod cell;
mod cells;
mod cert;
mod command;
mod conflict;
mod demo;
mod exit;
mod feed;
mod follow;
mod health;
mod import;
mod link;
mod mcp;
mod node;
mod regions;
mod role;
mod sandbox;
mod schema;
mod shard;
mod status;
mod table;
mod token;
mod upgrade;
mod verify;
mod wait;
mod writer;

use std::process::ExitCode;

use clap::Parser;

use synapse_bin_console::Output;

#[derive(Parser)]
#[command(
    name = "synapsectl",
    version,
    about = "Inspects and controls a SynapseDB cluster, and runs local test clusters",
    after_help = exit::HELP
)]
struct Arguments {
    /// The output format
    #[arg(long, global = true, value_enum, default_value_t)]
    output: Output,
    #[command(flatten)]
    reach: api::Reach,
    #[command(subcommand)]
    command: command::Command,
}

#[tokio::main]
async fn main() -> ExitCode {
    let Arguments { output, reach, command } = synapse_bin_console::parse();
    let ended = command.run(&reach, output).await.map(ExitCode::from);
    ended.unwrap_or_else(|error| {
        synapse_bin_console::narrate(&format!("error: {error:#}"));
        exit::of(&error)
    })
}
