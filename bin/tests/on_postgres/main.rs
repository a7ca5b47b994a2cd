//! What is replicated, and what stops it, on real clusters of different majors.
#![cfg(test)]

mod applications;
mod archive;
#[path = "../cluster/mod.rs"]
#[expect(dead_code, reason = "other tests use the rest of it")]
mod cluster;
mod code;
mod conflicts;
mod exclusion;
mod foreign_keys;
mod in_sql;
mod monitoring;
mod policies;
mod repair;
mod schema;
mod schema_diff;
mod setup;
mod statements;
mod stops;
mod surface;
mod values;
