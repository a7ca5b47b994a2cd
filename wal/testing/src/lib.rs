//! PostgreSQL servers for tests: each with a directory, a socket and WAL of its own.
//!
//! *What it is.* [`Server`] runs a server of any version from 14 to 18, and what tests ask of it: SQL through `psql`,
//! load through `pgbench`, its files. [`Page`] follows a page of documentation. [`Surface`] compares what users
//! rely on with its snapshot. [`volume`] chooses how much a test does. [`Logs`] and [`out_of_time`] are for the
//! tests that fail. [`cases!`] runs several cases on the same servers. [`Clock`] sets a program's time.
//!
//! *The laws.* A missing server is a failure, never a reason to skip. A server is stopped when its value is dropped.
//!
//! *What it is not.* No part of the product: only tests depend on it. It panics where it cannot go on.
//!
//! *Where to start.* [`Server::start`].

mod cases;
mod clock;
mod failure;
mod initdb;
mod page;
mod server;
mod surface;
mod target;
mod volume;

pub use cases::Cases;
pub use clock::Clock;
pub use failure::{Logs, out_of_time};
pub use initdb::initialize;
pub use page::Page;
pub use server::{Server, output, read, server_bin};
pub use surface::Surface;
pub use target::example;
pub use volume::volume;
