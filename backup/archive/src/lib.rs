//! The archive of one cluster: stores its WAL, and gives it back.
//!
//! *What it is.* [`Archive`] is a store that belongs to a cluster. It tells which WAL it holds ([`Archive::coverage`]),
//! and reads any stretch of it ([`Archive::read`]).
//!
//! *The laws.* An archive belongs to one system identifier for ever. WAL is given out only if its checksum is right.
//!
//! *What it is not.* Base backups are `backup/base`; recovery is `backup/restore`.
//!
//! *Where to start.* [`Archive::open`].

mod archive;
mod buffer;
mod error;
mod read;

mod copy;
mod lead;
mod sealing;

mod fetch;
mod points;
mod push;
mod receive;

mod cut;
mod verify;

pub use archive::Archive;
pub use buffer::Buffer;
pub use copy::{Copied, copy};
pub use cut::cut_files;
pub use error::Error;
pub use fetch::{Ahead, Fetched, WINDOW, fetch};
pub use push::{Pushed, Pushing, Rest, push};
pub use read::Reading;
pub use receive::{Progress, Receiving, Slot, receive};
pub use sealing::Compression;
pub use verify::{Problem, Verified, verify};

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;
