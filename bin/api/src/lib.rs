//! The client of a daemon's HTTP API.
//!
//! *What it is.* A [`Request`] over plain HTTP, and its answer: whole as a [`Reply`], or line by line as a [`Response`].
//!
//! *The laws.* Each request has a timeout and a connection of its own. An answer with any status is an answer, unless
//! the caller asks for [`Reply::error_for_status`].
//!
//! *What it is not.* It knows no route and no JSON, reads no token's file, and repeats no request that has failed.
//!
//! *Where to start.* [`Request`].

mod error;
mod request;
mod response;

pub use error::Error;
pub use request::Request;
pub use response::{Reply, Response};

#[cfg(test)]
mod tests;
