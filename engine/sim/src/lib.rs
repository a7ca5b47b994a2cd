//! Runs kernel and plan in a simulated cluster with the faults of a real one.
//!
//! *What it is.* [`run`] takes a seed through the whole life of a small cluster, in virtual time. Applications write,
//! engines replicate, and servers, engines, links and clocks fail, until all is calm. Then an omniscient reader of
//! every node's log checks the [`Law`]s.
//!
//! *The picture.* `schedule` (what happens when) → `world` → `postgres` (an in-memory server: row locks, READ COMMITTED
//! re-checks, subtransactions, commits visible in another order than the log's, lost unflushed commits, a slot that
//! sends again), `network`, `disk` → `node` (the thin shell around kernel and plan) → `laws`, one file each.
//! With [`Options::joined`], `joined` adds the writer protocol, the undo, a journal limit and schema changes to that world.
//!
//! *The laws.* A seed determines the whole run: nothing depends on the machine, on time or on the order of a hash map.
//! The daemon's shell must make the same decisions as the shell here. Everything else is kernel and plan.
//!
//! *What it is not.* No SQL, no bytes on disk or wire, no Raft: `metadata` orders commands while a majority runs.
//!
//! *Where to start.* [`run`], then `world`.

mod app;
mod catalog;
pub mod cells;
mod disk;
pub mod failover;
mod faults;
mod history;
mod joined;
mod laws;
mod leases;
mod metadata;
mod mutation;
mod network;
mod node;
mod options;
mod policies;
mod postgres;
mod rng;
mod run;
mod schedule;
pub mod schema;
mod steward;
mod tasks;
mod violation;
mod workload;
mod world;
mod write_fence;

pub use options::{Options, Report, WrongFlag};
pub use postgres::Table;
pub use run::run;
pub use violation::{Law, Violation};

#[cfg(feature = "mutants")]
pub use synapse_engine_replication::Mutant;

#[cfg(test)]
mod tests;
