//! Versioned migrations, for those without a tool.
//!
//! *What it is.* [`read`] finds numbered files, [`Plan`] compares them with `synapse.schema_versions`, and [`Database`] runs them.
//!
//! *The picture.* directory -> `files` -> `plan` <- `database` -> one node, from which the changes travel.
//!
//! *The laws.* A migration runs once in a cluster, even with several clients. It commits together with its row. Nothing runs
//! while an applied file is changed or missing.
//!
//! *What it is not.* It is an ordinary client, and has the rights of its role only.
//!
//! *Where to start.* `plan.rs`.

mod database;
mod error;
mod files;
mod plan;

pub use database::{Applied, Database, Direction};
pub use error::Error;
pub use files::{Migration, Script, Version, read};
pub use plan::{Entry, Plan, State};

#[cfg(test)]
mod tests;
