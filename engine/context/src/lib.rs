//! What all parts of the daemon share: configuration, state, tables, peers and messages.
//!
//! *What it is.* The configuration, the state that outlives a restart, the tables, the peers, and the messages that
//! links carry. [`shared::Shared`] holds them together. The crates above get it and add their own state.
//!
//! *The picture.* `config` and `state` are read at the start. `tables` follows the server's catalogue. `peer` says what
//! is known of other nodes, and `messages` what nodes ask each other. `damage` is where a task waits that meets a
//! damaged journal.
//!
//! *The laws.* Locks are held for a moment, never across an await. A change of the state is durable before it takes
//! effect.
//!
//! *What it is not.* Nothing here talks to a peer, captures or applies.
//!
//! *Where to start.* [`shared::Shared`].

pub mod error;
pub mod feeds;

pub mod converted;

pub mod config;
pub mod state;
pub mod writers;

pub mod clock;
pub mod endpoint_status;
pub mod files;
pub mod growth;
pub mod idle;
mod lock_order;
pub mod sql;
pub mod telemetry;

pub mod captured;
pub mod check;
pub mod policy_rows;
pub mod positions;
pub mod tables;

pub mod heard_drops;
pub mod joining;
pub mod messages;
pub mod peer;

pub mod computing;
pub mod damage;
pub mod logs;
pub mod only_here;
pub mod outline;
pub mod parts;
pub mod provisional;
pub mod schema;
pub mod sent_again;
pub mod server;
pub mod stream;
pub mod turns;

pub mod shared;
