//! The metadata log: what the nodes of a cluster agree on, ordered by Raft.
//!
//! *What it is.* [`Metadata`] proposes commands, reads what was agreed, and answers the other nodes. openraft agrees,
//! sled stores.
//!
//! *The picture.* Floor 4, above the pure state machine of `engine/cluster`. A [`Carrier`] brings messages to other nodes:
//! the links in a daemon, a piece of memory in tests.
//!
//! *The laws.* What was acknowledged is on the disks of a majority. A node that has lost its disk comes back in a new
//! incarnation, and never votes as the one that it was. The log stays short, because the state takes the place of old
//! entries.
//!
//! *What it is not.* It holds no data of applications, and no daemon waits for it to replicate: without a majority only
//! changes of the cluster wait.
//!
//! *Where to start.* [`Metadata::open`] and [`Metadata::propose`].

mod disk;
mod error;
mod log;
mod machine;
mod metadata;
mod peers;
mod recovery;
mod timing;
mod types;
mod voters;

pub use error::Error;
pub use metadata::{Metadata, Progress};
pub use peers::Carrier;
pub use recovery::go_on_with;
pub use timing::Timing;

#[cfg(test)]
mod store_tests;
