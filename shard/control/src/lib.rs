//! What stands between an endpoint and a node's server.
//!
//! *What it is.* The messages between the two, and the [`Gate`] through which every pooled connection to a server goes.
//!
//! *The picture.*
//!
//! ```text
//! endpoint -- one control connection: Report, NodeRequest, Answer --> node
//! endpoint -- one connection for each server connection --> Gate --> PostgreSQL
//! ```
//!
//! Both are tunnels, or stay within the process if the node is the endpoint's own ([`Node`]).
//!
//! *The laws.* Nothing comes back through a gate that is shut. Nothing goes in while its tenure has lapsed.
//!
//! *What it is not.* It does not read what passes.
//!
//! *Where to start.* [`Report`].

mod frames;
mod gate;
mod messages;

pub use frames::{Appended, receive, send};
pub use gate::{Gate, Node, connect};
pub use messages::{
    Admission, Answer, Applicant, CellsReport, Channel, Doubt, FromNode, GateState, HbaReport, NodeRequest, Opening,
    Outcome, Report, Role, Signal,
};
pub use synapse_shard_twophase::WriterRequest;
