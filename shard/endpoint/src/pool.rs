//! Server connections: how they sign in, and how clients take turns at them.
//!
//! A connection has one owner at a time, by type. Clients are served in the order of their arrival. A pool never has more connections
//! than places. No password is kept. Nothing here dials or has a task: the client's task reads and writes the socket.

mod cap;
mod permits;
pub(crate) mod scram;
mod server;

pub(crate) use cap::{Cap, Slot};
pub(crate) use permits::{Permit, Pool, close_longest_idle};
pub(crate) use server::{CANCEL_REQUEST, Error, Server, read_message, write_all, write_message};
