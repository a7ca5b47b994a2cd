//! Base backups: this crate copies the files of a running cluster into its archive.
//!
//! *What it is.* [`take`] copies the data directory of a primary or a standby. On the server's machine it reads the
//! files from the disk, elsewhere over ordinary SQL sessions. After the first backup it reads only blocks that changed:
//! the WAL says which.
//!
//! *The picture.*
//!
//! ```text
//! checkpoint -> changed blocks (notes of archived WAL, then the server's stream) -> listing -> plan
//!   -> batches read, on the server's machine from the disk, elsewhere in SQL sessions -> pages checked
//!   -> frames of zstd -> packs -> pg_control -> stop -> manifest
//! ```
//!
//! *The laws.* A backup is complete when its manifest is stored, and a manifest refers only to durable packs. The limit
//! of a relation is the least length that it had since the earlier backup. No block from the limit on is taken from an
//! earlier backup, and below the limit no block that was written since. A page of an earlier backup is used only if
//! this server had it before the new backup began. A page with a wrong checksum is kept and reported, never dropped.
//! A file that belongs to no relation is read in one piece, with the length that it has then.
//!
//! *What it is not.* It archives no WAL, and does not wait until the WAL that a restore needs is archived.
//! `backup/restore` restores the files.
//!
//! *Where to start.* [`take`], then `plan.rs`.

mod error;
mod options;

mod page;
mod selection;

mod session;

mod configuration;
mod listing;

mod changes;
mod frames;
mod plan;
mod rival;
mod standing;

mod sources;

mod batches;
mod beside;
mod frame;
mod reading;

mod control;
mod packing;

mod claim;
mod take;

pub use error::Error;
pub use options::{Checkpoint, Kind, Options, Progress, Report, WhyFull};
pub use take::take;

#[cfg(test)]
mod tests;
