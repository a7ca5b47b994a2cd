//! Mutually authenticated links between the daemons of a cluster.
//!
//! *What it is.* TLS 1.3 with the cluster's own authority, frames, HELLO, credit-based flow control for blocks, and
//! requests with streamed answers beside them. Payloads are opaque.
//!
//! *The picture.* Floor 2. `engine/context` defines the payloads. The node that wants blocks dials the node that has them,
//! so two nodes have two connections:
//!
//! ```text
//!  receiver = dialer                                    sender = acceptor
//!  Endpoint::dial -> OutgoingLink                       Acceptor::accept -> IncomingLink
//!     Receiver  --- subscribe, ack, heartbeat, credit, request --->  Incoming<FromReceiver>
//!     Incoming<FromSender>  <--- block, heartbeat, ack, answer ---   Sender, Responder
//! ```
//!
//! *The laws.* TLS accepts only certificates of our authority for our cluster. HELLO accepts a peer only under the name
//! in its certificate. No link outlives the trust in the peer's certificate. A sender's blocks and heartbeats stay in order, and acknowledgements overtake them. A sender
//! never has more blocks outstanding than the receiver's window. Every queue, payload and count has a named limit. A
//! broken link has one cause, which every user of the link gets.
//!
//! *What it is not.* It does not reconnect by itself, and does not remember what was sent. Positions, resuming, and who
//! may link how often belong to the layer above. No datagrams.
//!
//! *Where to start.* [`Endpoint`], then [`Sender`] and [`Receiver`]; [`cert`] for certificates.

pub mod backoff;
pub mod cert;
mod error;
pub mod frame;
mod hello;
mod link;
mod tls;

pub use backoff::Backoff;
pub use cert::{ClusterName, PeerName};
pub use error::{Error, Result};
pub use hello::{Hello, PROTOCOLS, Protocols, Refusal};
pub use link::{
    ANSWER_WINDOW, Accepted, Acceptor, Applicant, BLOCK_MAX, Endpoint, FromReceiver, FromSender, HANDSHAKES_MAX,
    Holder, Incoming, IncomingLink, MESSAGE_MAX, Options, OutgoingLink, REQUESTS_MAX, Receiver, Responder,
    ResponseStream, Sender, Tunnel, WINDOW, apply, apply_again,
};
pub use synapse_wal_types::ErrorClass;
pub use tls::{Credentials, Expiry, Keys, TlsFiles, TlsMaterial, Trust};
