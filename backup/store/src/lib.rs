//! The store: it keeps the objects of a backup archive in a directory or in a cloud's bucket.
//!
//! *What it is.* [`Store`] keeps bytes under paths such as `wal/1/00000001.seg`. A [`StoreUrl`] says where the store
//! is. Objects are created once and do not change ([`Store::create`], [`Store::writer`]). The few small objects that
//! do change are replaced as a whole ([`Store::replace`]).
//!
//! *The picture.*
//!
//! ```text
//! Store -> path checked -> sealed, if there is a key -> slowed, if there is a limit -> retried -> directory or bucket
//!
//! directory: temporary file, fsync, link or rename, fsync of the directories above
//! bucket:    one conditional request, or parts that a conditional request joins (Google: joined elsewhere, and copied conditionally)
//! ```
//!
//! *The laws.* Once `create`, `finish` or `replace` has returned, the object survives kill -9 and power loss. Once
//! `delete` has returned, the object stays deleted. Readers never see an incomplete object. If several callers create
//! the same path, exactly one of them gets [`Created::New`], even if the server's first reply to it was lost. In an
//! encrypted store, a read returns only bytes that were written with that key under that path, complete and in order
//! (`seal.rs` has the format). Each error has an [`ErrorClass`]. Transient errors are retried here, for
//! a minute, so that callers see only those that last.
//!
//! *What it is not.* It knows nothing of WAL or backups, keeps no cache, and has no locks or transactions over
//! several objects. A path is either an object or a directory of others, never both. A store in a directory
//! needs hard links, and must lie on a single file system. An S3-compatible server that is not Amazon's must
//! support conditional writes (`If-None-Match`), for whole objects and for multipart uploads; [`Store::check`]
//! tests this. Encryption hides neither names nor sizes. It does not detect that an object was replaced by an
//! earlier version of the same path.
//!
//! *Where to start.* [`Store::open`].

mod backend;
mod bucket;
mod class;
mod directory;
mod error;
mod failure;
mod fault;
mod key;
mod location;
mod object;
mod pace;
mod path;
mod retry;
mod seal;
mod store;
mod writer;

pub use error::Error;
pub use failure::Failure;
pub use fault::Fault;
pub use key::{KeyFile, KeyId};
pub use location::StoreUrl;
pub use object::{Created, Entry, Part};
pub use store::{Options, Store};
pub use synapse_wal_types::ErrorClass;
pub use writer::Writer;

#[cfg(test)]
mod tests;
