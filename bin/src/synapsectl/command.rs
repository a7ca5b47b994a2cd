use clap::Subcommand;

use crate::exit::Exit;
use crate::{
    api, apply, audit, backup, cell, cert, conflict, demo, feed, health, import, link, mcp, node, role, sandbox,
    schema, shard, status, table, token, upgrade, verify, wait, writer,
};
use synapse_bin_console::Output;

/// What can be asked for.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Show a node's problems, peers, positions, lag, slot and conflicts
    Status,
    Health(health::Health),
    Wait(wait::Wait),
    Verify(verify::Verify),
    #[command(subcommand)]
    Schema(schema::Schema),
    #[command(subcommand)]
    Table(table::Table),
    #[command(subcommand)]
    Shard(shard::Shard),
    #[command(subcommand)]
    Cell(cell::Cell),
    #[command(subcommand)]
    Apply(apply::Apply),
    #[command(subcommand)]
    Conflict(conflict::Conflict),
    #[command(subcommand)]
    Link(link::Link),
    #[command(subcommand)]
    Cert(cert::Cert),
    #[command(subcommand)]
    Node(node::Node),
    #[command(subcommand)]
    Writer(writer::Writer),
    #[command(subcommand)]
    Upgrade(upgrade::Upgrade),
    #[command(subcommand)]
    Backup(backup::Backup),
    #[command(subcommand)]
    Import(import::Import),
    #[command(subcommand)]
    Feed(feed::Feed),
    #[command(subcommand)]
    Role(role::Role),
    #[command(subcommand)]
    Token(token::Token),
    #[command(subcommand)]
    Audit(audit::Audit),
    Mcp(mcp::Mcp),
    /// Run a local cluster
    #[command(subcommand)]
    Sandbox(sandbox::Sandbox),
    /// Run the demo: start a local cluster, write on every node, wait for convergence, and compare the nodes
    Demo(demo::Demo),
}

impl Command {
    /// Runs the command and returns its exit code.
    pub(crate) async fn run(self, reach: &api::Reach, output: Output) -> anyhow::Result<Exit> {
        match self {
            Command::Status => status::run(reach, output),
            Command::Health(command) => command.run(reach, output).await,
            Command::Backup(command) => command.run(reach, output).await,
            Command::Wait(command) => command.run(reach, output),
            Command::Verify(command) => command.run(reach, output).await,
            Command::Schema(command) => command.run(reach, output).await,
            Command::Table(command) => command.run(reach, output).await,
            Command::Shard(command) => command.run(reach, output).await,
            Command::Cell(command) => command.run(reach, output).await,
            Command::Apply(command) => command.run(reach, output),
            Command::Conflict(command) => command.run(reach, output),
            Command::Link(command) => command.run(reach, output),
            Command::Cert(command) => command.run(reach, output),
            Command::Node(command) => command.run(reach, output).await,
            Command::Writer(command) => command.run(reach, output),
            Command::Upgrade(command) => command.run(reach, output).await,
            Command::Import(command) => command.run(reach, output).await,
            Command::Feed(command) => command.run(reach, output),
            Command::Role(command) => command.run(output).await,
            Command::Token(command) => command.run(reach, output),
            Command::Audit(command) => command.run(reach, output),
            Command::Mcp(command) => command.run(reach).await,
            Command::Sandbox(command) => command.run(output).await,
            Command::Demo(command) => command.run(output).await,
        }
    }
}
