//! A node's part in the one address: it runs the writer protocol, and is the way of endpoints to its server.
//!
//! *What it is.* [`Writer`] runs on every node, as the host of [`synapse_engine_failover`]. Each node answers as a witness. One
//! with `[endpoint]` also serves endpoints, counts the quorum of its own commits, and may take the writer lease.
//!
//! *The picture.* Floor 8.
//!
//! ```text
//! writer      puts the parts together, and runs their tasks
//! endpoints   <- endpoints: tunnels, reports, answers    uses catalog, cells, outcome, branches, waits
//! host        <- the protocol; witness <- other nodes    uses term, sequences, roles, migration, prepared, unlogged
//! quorum      -> capture's confirm                       health -> general gate
//! own_port    the server's own port as one connection    settings: the server's follow the writer's
//! transaction_ids                                        a peer's stay above the writer's
//! gates, positions, local                                what all of these build on
//! ```
//!
//! *The laws.* Those of the protocol. And: a commit counts as synchronous only if the server cannot release it without capture.
//!
//! *What it is not.* It decides nothing about a failover. It promotes nothing: every server is a primary, and `own_port` decides
//! whether it takes writes.
//!
//! *Where to start.* `writer`, then `host`. Each part owns its state, and is lent the `Local` or the `FailoverHost`.

mod branches;
mod catalog;
mod cells;
mod defaults;
mod digest;
mod endpoints;
mod error;
mod exposed;
mod fence;
mod gates;
mod handover;
mod health;
mod host;
mod import;
mod local;
mod messages;
mod migration;
mod outcome;
mod own_port;
mod peers;
mod positions;
mod prepared;
mod quorum;
mod readings;
mod roles;
mod sequences;
mod settings;
mod status;
mod tenure;
mod term;
mod transaction_ids;
mod unlogged;
mod waits;
mod witness;
mod writer;

pub use branches::{BranchKeeper, Branches};
pub use catalog::refused_code;
pub use cells::{CellView, read_placement};
pub use endpoints::audit::EndpointLogs;
pub use endpoints::{Endpoints, FeedServer};
pub use error::Error;
pub use handover::NotMoved;
pub use messages::NodeStatus;
pub use positions::Positions;
pub use roles::hba::{hba_finding, restore_hba};
pub use sequences::lender::{Lender, Loans};
pub use status::{Overview, WriterStatus};
pub use synapse_engine_failover::handover::Move;
pub use tenure::Tenure;
pub use waits::LockWaits;
pub use writer::Writer;
