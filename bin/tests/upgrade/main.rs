//! Clusters of the released versions. Those of the last release are upgraded node by node under load. Older ones are
//! stopped, upgraded and started, and keep all that they have stored.
//! `make upgrade` builds the programs of each release, and runs the test with that commit in its name.
#![cfg(test)]

mod cells;
#[path = "../cluster/mod.rs"]
#[expect(dead_code, unused_imports, reason = "other tests use the rest of it")]
mod cluster;
mod load;
mod one_cell;
mod release;
