//! The benchmarks, one file each.

pub(crate) mod capture;
mod catchup;
mod copy;
mod endpoint;
mod feed;
mod import;
mod latency;
mod members;
mod overhead;
mod queries;
mod quorum;
mod schema;
pub(crate) mod shards;
mod steady;
mod tables;

mod archive;
mod backup;
mod restore;
mod stretch;
mod walparse;

use serde::Serialize;

use crate::measure::Outcome;
use crate::run::Session;

/// The name of a benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Name {
    /// Reading and decoding a backlog.
    Capture,
    /// Applying a backlog.
    Catchup,
    /// The highest rate with bounded lag.
    Steady,
    /// From commit on one node to visible on another.
    Latency,
    /// What the source loses by being replicated.
    Overhead,
    /// Filling an empty node.
    Copy,
    /// Taking over a running database.
    Import,
    /// Many tables in one transaction.
    Tables,
    /// Who is alive.
    Members,
    /// What a schema change costs.
    Schema,
    /// The pool.
    Endpoint,
    /// Quorum commit.
    Quorum,
    /// The change feed.
    Feed,
    /// Moves, and work in several cells.
    Shards,
    /// Statements that need several cells.
    Queries,
    /// Archiving WAL.
    Archive,
    /// Reading WAL.
    Walparse,
    /// Base backups.
    Backup,
    /// From archive to server.
    Restore,
}

impl Name {
    /// All benchmarks, in the order in which `all` runs them.
    pub const ALL: [Name; 19] = [
        Name::Capture,
        Name::Catchup,
        Name::Steady,
        Name::Latency,
        Name::Overhead,
        Name::Copy,
        Name::Import,
        Name::Tables,
        Name::Members,
        Name::Schema,
        Name::Endpoint,
        Name::Quorum,
        Name::Feed,
        Name::Shards,
        Name::Queries,
        Name::Archive,
        Name::Walparse,
        Name::Backup,
        Name::Restore,
    ];

    /// The name as it appears on the command line, in headings and in file names.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Name::Capture => "capture",
            Name::Catchup => "catchup",
            Name::Steady => "steady",
            Name::Latency => "latency",
            Name::Overhead => "overhead",
            Name::Copy => "copy",
            Name::Import => "import",
            Name::Tables => "tables",
            Name::Members => "members",
            Name::Schema => "schema",
            Name::Endpoint => "endpoint",
            Name::Quorum => "quorum",
            Name::Feed => "feed",
            Name::Shards => "shards",
            Name::Queries => "queries",
            Name::Archive => "archive",
            Name::Walparse => "walparse",
            Name::Backup => "backup",
            Name::Restore => "restore",
        }
    }

    pub(crate) async fn measure(self, session: &Session<'_>) -> anyhow::Result<Outcome> {
        match self {
            Name::Capture => capture::measure(session).await,
            Name::Catchup => catchup::measure(session).await,
            Name::Steady => steady::measure(session).await,
            Name::Latency => latency::measure(session).await,
            Name::Overhead => overhead::measure(session).await,
            Name::Copy => copy::measure(session).await,
            Name::Import => import::measure(session).await,
            Name::Tables => tables::measure(session).await,
            Name::Schema => schema::measure(session).await,
            Name::Endpoint => endpoint::measure(session).await,
            Name::Quorum => quorum::measure(session).await,
            Name::Feed => feed::measure(session).await,
            Name::Shards => shards::measure(session).await,
            Name::Queries => queries::measure(session).await,
            Name::Members => members::measure(session).await,
            Name::Archive => archive::measure(session).await,
            Name::Walparse => walparse::measure(session).await,
            Name::Backup => backup::measure(session).await,
            Name::Restore => restore::measure(session).await,
        }
    }
}
