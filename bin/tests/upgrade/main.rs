//! Clusters of the released versions. Their nodes are upgraded one after the other while all of them are written to.
//! `make upgrade` builds the programs of each release, and runs the test with that commit in its name.
#![cfg(test)]

mod cells;
#[path = "../cluster/mod.rs"]
#[expect(dead_code, unused_imports, reason = "other tests use the rest of it")]
mod cluster;
mod load;
mod one_cell;
mod release;
