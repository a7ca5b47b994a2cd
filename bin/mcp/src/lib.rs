//! The server of the Model Context Protocol, which gives AI agents the rights of one role (decision 37).
//!
//! *What it is.* A client of an endpoint and of the HTTP API, with tools for the data and for the cluster.
//!
//! *The picture.*
//!
//! ```text
//! agent -- stdio | HTTP --> Server --+--> a new connection --> endpoint: one statement, and its audit entry
//!                                    +--> GET, with a token that only reads --> daemon
//! ```
//!
//! *The laws.* **A read changes nothing**: it is one statement, in a read-only transaction that is rolled back, on a connection
//! that is closed. **No answer without a record.** **Values are exact**: they are the server's own text.
//!
//! *What it is not.* It parses no SQL: PostgreSQL judges it, by the role's rights. It uses nothing of the daemon.
//!
//! *Where to start.* [`Server::start`], then `tools`.

mod error;

mod database;
mod lifting;
mod masked;
mod value;

mod catalog;
mod cluster;
mod insert;
mod nearest;
mod query;

mod http;
mod server;
mod tools;

pub use cluster::Api;
pub use database::Limits;
pub use error::Error;
pub use http::Http;
pub use server::Server;
