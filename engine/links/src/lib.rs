//! Links to peers: shipping, receiving, and requests.
//!
//! *What it is.* [`ship`] sends journals to peers that dial this node. [`dial`] says which peers this node dials, and
//! [`receive`] writes what they send into the journal. [`peer_rpc`] carries requests in both directions. [`journal_recovery`] fetches blocks that a
//! journal has lost. [`post`] carries the messages of the metadata log.
//!
//! *The laws.* A block is shipped when it is durable here. This node's own blocks may go out earlier if their stamps
//! can be made again from the stream alone. A received block is in the journal before anybody reads it.
//!
//! *What it is not.* It decides nothing and applies nothing. Requests are answered by
//! [`Answers`](synapse_engine_context::messages::Answers).
//!
//! *Where to start.* [`ship::run`], then [`receive::run`].

pub mod dial;
pub mod journal_recovery;
mod past;
pub mod peer_rpc;
pub mod post;
pub mod receive;
pub mod ship;
