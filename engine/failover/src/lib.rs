//! The writer protocol: lease, succession, switchover and quorum.
//!
//! *What it is.* Every decision about which node writes, and about when a commit may be acknowledged. The steps are `async`
//! functions over a [`Host`], which has the clock, the network, the journal and the server. The daemon is one host and the
//! simulator is another, so both run this code.
//!
//! *The picture.* Floor 4.
//!
//! ```text
//! lease::follow:  miss the writer -> campaign -> take the lease -+-> renew
//!                                                                +-> inherit: seal, catch up, end the last term -> open the fence
//! handover:       choose a successor -> close the fence -> bring it up -> give it the lease
//! quorum:         peers' acknowledgements -> commits that may return
//! witness:        answers the requests of all three
//! ```
//!
//! *The laws.* Those of [`succession`](synapse_engine_cluster::succession) and [`terms`](synapse_engine_cluster::terms), and:
//!
//! - **Writes resume.** When a majority runs and is linked, a node writes without an operator.
//! - **Load causes no failover.** A writer that is slow keeps its lease, and failovers that follow each other back off.
//! - **No read is stale.** Only a writer whose lease is running tells readers how far they must have applied.
//! - **No read is void.** A node ends its readers' sessions before a void commit can become visible.
//! - **Ids only grow.** See [`sequences`].
//!
//! *What it is not.* It has no runtime, clock or randomness of its own. It does not know rows: the applier undoes void commits,
//! in the steps of [`OwnTerm::next`](synapse_engine_cluster::terms::OwnTerm::next).
//!
//! *Where to start.* [`lease::follow`].

mod error;
pub mod handover;
mod host;
mod inherit;
pub mod lease;
mod memory;
mod messages;
mod patience;
pub mod quorum;
pub mod sequences;
mod time;
pub mod witness;

pub use error::Error;
pub use host::{Clock, Fence, Fitness, Host, Journal, Network, Server, Settings, Unfinished};
pub use memory::{Memory, Remembered};
pub use messages::{Answer, Candidate, Reply, Request, Sealed, gather};
pub use time::{DISK_TIMEOUT, GIVE_UP, POLL_TIMEOUT};
