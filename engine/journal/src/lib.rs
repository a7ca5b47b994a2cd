//! The journal: every transaction of every origin, once, on disk, until all nodes have applied it.
//!
//! *What it is.* The block, which is the unit of disk and wire ([`encode_block`], [`EncodedBlock`]); the [`Log`] of one
//! origin, an append-only line of segments; the [`Journal`], a locked directory of logs; the [`Spool`] for
//! transactions too large for memory while they are in progress; the [`DiskOverflow`] for registers that memory does not
//! hold.
//!
//! *The picture.*
//!
//! ```text
//! capture -> stamp -> BlockBuilder -> encode_block -> Log::append -> Log::sync -> confirm
//!                                         |              ^   |
//!                                   peers, same bytes    |   +-> Reader -> ship, deliver
//!                          receive -> EncodedBlock::from_bytes
//! ```
//!
//! *The laws.* What [`Log::sync`] reported as durable survives any crash. Only the end of the last segment is ever
//! cut off. Any other damage is an error for whoever reads there. The error names the place, and the damage is mended
//! in place with a peer's copy ([`Log::damage`]). A mark after each fsync tells the two cases apart: what a mark proves
//! durable is never cut off. (The last mark is not fsynced itself. If damage strikes the last group of blocks between
//! its fsync and a power failure moments later, it looks like a torn end.) Data whose checksum does not match is never
//! returned. A reader sees whole transactions only, and each block's `last` is at or after that of the previous block.
//! A failed append loses nothing. After a failed fsync the log refuses all work until it is opened again.
//!
//! Peers usually have the same blocks, because blocks are shipped and stored byte for byte. The blocks differ in two
//! cases: after a crash, an origin stamps again what it had shipped but not made durable; and a third node's blocks may
//! have come over two links. Then the missing transactions are cut into new blocks. The rest of the damaged range
//! (marks, progress items and what is stable everywhere) becomes a blank block.
//!
//! *What it is not.* No network, no threads, no async: calls block, and the node chooses the threads. This crate makes
//! no stamps. It does not remove duplicates inside blocks: blocks of one origin may overlap, so readers check every
//! `TxnId`.
//!
//! *Where to start.* [`BlockHeader`] for the format, [`Log`] for the disk.

mod builder;
mod compress;
mod damage;
mod disk;
mod encode;
mod error;
mod header;
mod journal;
mod log;
mod open;
mod overflow;
mod parts;
mod reader;
mod recover;
mod repair;
mod segment;
mod space;
mod spool;
mod tail;
mod v1;
mod v2;
mod walk;
mod writer;

pub use builder::{BLOCK_BYTES, BlockBuilder};
pub use damage::{Damage, Held};
pub use encode::{EncodedBlock, encode_block};
pub use error::{Error, Result};
pub use header::{ALIGNMENT, BlockHeader, Kind, RAW_BYTES_MAX, verify};
pub use journal::{Journal, Options};
pub use log::{Log, Progress, SEGMENT_BYTES};
pub use overflow::DiskOverflow;
pub use parts::Parts;
pub use reader::Reader;
pub use recover::{Cut, CutReason, Damaged};
pub use space::{FREE_BYTES_MIN, RESERVE_BYTES, Space, is_disk_full};
pub use spool::{Replay, Spool};
pub use synapse_wal_types::ErrorClass;
pub use writer::Appended;

#[cfg(test)]
mod tests;
