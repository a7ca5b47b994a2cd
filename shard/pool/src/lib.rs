//! Server connections: how they sign in, and how clients take turns at them.
//!
//! *What it is.* A [`Pool`] of [`Server`]s of one role on one node, and both halves of [`scram`].
//!
//! *The picture.* `Pool::place -> Permit::take, or Server::sign_in -> Permit::give_back`. Floor 3.
//!
//! *The laws.* A connection has one owner at a time, by type. Clients are served in the order of their arrival. A pool never has
//! more connections than places. No password is kept.
//!
//! *What it is not.* It dials nobody, and has no task: the client's task reads and writes the socket.
//!
//! *Where to start.* [`Pool`].

mod cap;
mod pool;
pub mod scram;
mod server;

pub use cap::{Cap, Slot};
pub use pool::{Permit, Pool};
pub use server::{CANCEL_REQUEST, Error, Server, read_message, write_all};
