//! Clients work through the endpoints while faults overlap, and all that they were told is checked. `make history` does
//! it for longer.
//!
//! `workloads` make the histories, `faults` disturb the cluster, and `checks` judge. Start at `on_postgres`. `doctored`
//! shows that the checks find each kind of violation. `cells` and `points` are for a cluster of several cells.
#![cfg(test)]

mod cells;
mod checks;
#[path = "../cluster/mod.rs"]
#[expect(dead_code, unused_imports, reason = "other tests use the rest of it")]
mod cluster;
mod doctored;
#[path = "../faults_on_postgres/clocks/faketime.rs"]
#[expect(dead_code, reason = "other tests use the rest of it")]
mod faketime;
mod faults;
mod on_postgres;
mod paths;
mod points;
mod round;
mod settings;
mod stage;
mod subscriber;
mod workloads;
