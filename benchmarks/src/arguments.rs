//! What stands on the command line.

use clap::{Parser, Subcommand};
use synapse_benchmarks::{Backlog, Options, Script};

#[derive(Parser)]
#[command(
    name = "synapse-benchmarks",
    version,
    about = "Measures SynapseDB against native logical replication, and its archive against pgBackRest"
)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Every benchmark
    All(Options),
    /// Decoding a backlog: our client and decoder, and pg_recvlogical
    Capture(Options),
    /// Applying a backlog of pgbench transactions
    Catchup(Options),
    /// The highest pgbench rate whose lag stays bounded
    Steady(Options),
    /// From commit on one node to visible on another
    Latency(Options),
    /// What pgbench loses on a node that is replicated
    Overhead(Options),
    /// The initial copy of a second, empty node
    Copy(Options),
    /// The first copy of an import, against a plain subscription
    Import(Options),
    /// A transaction that writes to thousands of tables
    Tables(Options),
    /// How soon the death of a node is seen, and what idle daemons cost
    Members(Options),
    /// What a schema change costs its transaction, and the writers of other nodes
    Schema(Options),
    /// The pool, against PgBouncer
    Endpoint(Options),
    /// What a quorum adds to a commit, against a physical synchronous standby
    Quorum(Options),
    /// The change feed, against a slot of one server
    Feed(Options),
    /// What a node, a cell and several cells spend on each kind of work, and on a move
    Shards(Options),
    /// Statements that need several cells, against one server and postgres_fdw
    Queries(Options),
    /// Archiving WAL, against pgBackRest and pg_receivewal
    Archive(Options),
    /// Reading WAL record by record, against pg_waldump
    Walparse(Options),
    /// Base backups, against pgBackRest and pg_basebackup
    Backup(Options),
    /// From archive to running server, against pgBackRest
    Restore(Options),
    /// Decode a slot's backlog and print what it held: the program that `capture` measures
    #[command(hide = true)]
    Decode(Backlog),
    /// Run a script and print what it used
    #[command(hide = true)]
    Account(Script),
}
