//! What the nodes of a cluster agree on.
//!
//! *What it is.* [`State`] is the state machine of the metadata log: each cell's members and leases, join tokens, certificates and
//! settings. Each [`Command`] changes it in the same way on every node.
//!
//! *The picture.* Floor 3. `engine/metadata` orders the commands by Raft and stores the state.
//!
//! *The laws.* A command that is applied twice has no effect the second time, because a proposer that does not learn the
//! result repeats it. One node holds a lease at a time, and each holder has an epoch of its own. Two nodes never have the
//! same place, by which sequences are divided. **Cells are apart**: a cell's leases and terms belong to its own members, and
//! only these confirm a join or a removal.
//!
//! *What it is not.* It has no clock: what depends on time is proposed by a node that has measured it. It holds no data
//! and no table policies: the replication streams order these.
//!
//! *Where to start.* [`Command`], then [`State::apply`].

mod command;
pub mod feeds;
mod lease;
pub mod reconfiguration;
mod refusal;
mod round;
mod state;
pub mod succession;
pub mod terms;
mod token;
mod trust;

pub use command::{Command, Founding, Profile};
pub use lease::{InvalidLeaseName, Lease, LeaseName, LeaseWatch, Tenure};
pub use refusal::Refusal;
pub use round::{Round, Stage};
pub use state::{
    EndpointCertificate, Endpoints, Homes, Location, Loss, Reply, Residency, State, TurnCommit, TurnRecord,
};
pub use token::{Token, TokenDigest};
pub use trust::{Authority, Certified, Record, Secret, Trust};
