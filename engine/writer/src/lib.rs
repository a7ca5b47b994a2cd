//! A node's part in the one address: it runs the writer protocol, and is the way of endpoints to its server.
//!
//! *What it is.* [`Writer`] runs on every node, as the host of [`synapse_engine_failover`]. Each node answers as a witness. One
//! with `[endpoint]` also serves endpoints, counts the quorum of its own commits, and may take the writer lease.
//!
//! *The picture.* Floor 8.
//!
//! ```text
//! health -> general gate        host: clock, links, journal and server for the protocol -> writer's gate
//! quorum -> capture's confirm   serve <- endpoints           witness <- other nodes
//! ```
//!
//! *The laws.* Those of the protocol. And: a commit counts as synchronous only if the server cannot release it without capture.
//!
//! *What it is not.* It decides nothing about a failover. It promotes nothing: every server is writable at all times.
//!
//! *Where to start.* `host`.

mod alike;
mod announce;
mod audit;
mod catalog;
mod cells;
mod deadlock;
mod drawn;
mod exposed;
mod failing;
mod fence;
mod handover;
mod health;
mod host;
mod intruders;
mod logins;
mod messages;
mod migration;
mod outcome;
mod parts;
mod positions;
mod quorum;
mod reach;
mod read_only;
mod reservation;
mod roles;
mod routes;
mod sequences;
mod serve;
mod stall;
mod status;
mod tenure;
mod term;
mod unlogged;
mod witness;
mod writer;

pub use cells::read_placement;
pub use handover::NotMoved;
pub use messages::NodeStatus;
pub use parts::PartKeeper;
pub use status::{Overview, WriterStatus};
pub use synapse_engine_failover::handover::Move;
pub use tenure::Tenure;
pub use writer::Writer;
