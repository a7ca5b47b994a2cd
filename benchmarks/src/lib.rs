//! Benchmarks against PostgreSQL's own logical replication and against pgBackRest, on identical servers and in the same
//! session.
//!
//! *What it is.* One program with a subcommand for each benchmark, and `all`. It creates clusters, loads them with
//! pgbench, measures, and removes them. Then it writes `report.md`, `report.json` and the raw output of every program
//! that it ran.
//!
//! *The picture.*
//!
//! ```text
//! rounds, sides in turn -> Cluster (ours | native) <- pgbench, tokens      -> Sample -> Report
//!                              |                                            ^
//!                              +-- /proc: processor time of each server ----+
//! ```
//!
//! *The laws.* Both sides have the same binaries, settings, tables, load and way of measuring. Where a set-up differs,
//! the report says so. What counts is the ratio of medians; absolute numbers are context. If a side ends with other
//! contents than its source, the benchmark fails, however fast that side was.
//!
//! *What it is not.* It is not a test: no measured number makes anything fail. It does not benchmark single functions.
//!
//! *Where to start.* `run.rs`, then `cluster.rs`, then any file of `benchmark`.

mod options;
mod run;

mod benchmark;

mod cluster;
mod daemon;
mod fill;
mod native;
mod ours;

mod account;
mod tools;

mod plain;
mod settings;
mod sql;
mod token;

mod cpu;
mod machine;
mod owner;
mod pgbench;
mod probe;
mod program;
mod recvlogical;

mod measure;
mod meter;
mod report;
mod statistics;

pub use account::{Account, Script, account};
pub use benchmark::Name;
pub use benchmark::capture::{Backlog, Decoded, decode};
pub use benchmark::shards::Case;
pub use options::{Only, Options};
pub use run::run;
