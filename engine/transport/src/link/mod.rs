//! Links: the receiver of blocks dials, the sender accepts.
//!
//! Each link has two tasks: one reads and one writes. They share with the application only bounded queues, and sums of
//! small frames to send that never make a caller wait. Blocks are sent only as far as the receiver's credit allows.
//! Each answer has its own credit.

mod applying;
mod calls;
mod control;
mod credit;
mod endpoint;
mod handshake;
mod incoming;
mod options;
mod outgoing;
mod reading;
mod serving;
mod shared;
mod tunnel;
mod wire;
mod writing;

pub use applying::{Applicant, Holder, apply, apply_again};
pub use calls::ResponseStream;
pub use endpoint::{Accepted, Acceptor, Endpoint};
pub use incoming::{FromReceiver, IncomingLink, Sender};
pub use options::{ANSWER_WINDOW, BLOCK_MAX, HANDSHAKES_MAX, MESSAGE_MAX, Options, REQUESTS_MAX, WINDOW};
pub use outgoing::{FromSender, Incoming, OutgoingLink, Receiver};
pub use serving::Responder;
pub use tunnel::Tunnel;

#[cfg(test)]
mod tests;
