//! One address for applications.
//!
//! *What it is.* An [`Endpoint`] listens like a PostgreSQL server, and gives each transaction a pooled connection to the right node.
//!
//! *The picture.* Floor 6. It runs on threads of its own, within a node's daemon or without one.
//!
//! ```text
//! listen -> startup -> login -> session -> borrow -> turn -> (recover)        console
//!                                            ^
//!           nodes -> contact -> directory of a cell -> a node's pools
//! ```
//!
//! *The laws.* A client is told of a commit only what a node has proven. A connection goes to no other client while a cancel
//! request for it is under way. Every wait for a server connection is bounded.
//!
//! *What it is not.* It does not choose the writer: it follows what the nodes report. It reads no message of a session: the relay does, and
//! the coordinator takes it to several cells, through `port`.
//!
//! *Where to start.* `session`.

mod agent;
mod audit;
mod balance;
mod borrow;
mod catalog;
mod cells;
mod certificate;
mod clients;
mod console;
mod contact;
mod deadlocks;
mod departure;
mod directory;
mod endpoint;
mod hba;
mod listen;
mod login;
mod metrics;
mod named_roles;
mod node_pools;
mod open;
mod other_database;
mod plan;
mod pool;
mod port;
mod prepared_transactions;
mod proxy;
mod pump;
mod recover;
mod reload;
mod routing;
mod session;
mod signals;
mod startup;
mod status;
mod timeouts;
mod tls;
mod types;
mod user;

pub use endpoint::{Cluster, Endpoint};
pub use reload::NotReloaded;
pub use tls::Unusable;

/// Locks for a moment.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().expect(synapse_engine_context::shared::UNPOISONED)
}
