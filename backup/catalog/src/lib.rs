//! The contents of a backup archive, and what can be concluded from them.
//!
//! *What it is.* It has the names of an archive's objects ([`Object`]), the format of archived WAL ([`wal`]) and the
//! notes that each archived object has about its WAL ([`Notes`]): which records end in it, which transactions ended
//! when, which restore points it has, and which blocks it changes ([`ChangedBlocks`]).
//!
//! *The picture.*
//!
//! ```text
//! WAL bytes --> Indexer --> FrameNotes --+
//!           \-> compress -> zstd frames --+--> object: frames | skippable frame with Notes | trailer
//! ```
//!
//! *The laws.* An archived segment is an ordinary `.zst` file: `zstd -d` gives back the segment byte for byte,
//! without any of our programs. Every frame has a checksum of its own, so that it can be read without the others. A
//! record belongs to the frame in which it *ends*, and is checked before that frame is closed. Everything that is
//! read back is checked before it is used.
//!
//! *What it is not.* It does no IO and reads no clock. `backup/store` stores the objects.
//!
//! *Where to start.* [`Object`], then [`Notes`].

mod error;

mod blocks;
mod id;
mod object;
mod point;

mod coverage;
mod cut;
mod envelope;
mod lineage;
mod manifest;
mod notes;
mod retention;

pub mod target;
pub mod wal;

pub use blocks::{BlocksOf, ChangedBlocks, ForkId};
pub use coverage::{Coverage, Held, Stretch};
pub use cut::CutFile;
pub use envelope::{Compressed, FRAME_BYTES, Footer, LEVEL_DEFAULT, compress, decompress};
pub use error::Error;
pub use id::{BackupId, Identity, InvalidBackupId};
pub use lineage::{Life, Lineage, Rivals};
pub use manifest::{DamagedPage, Extent, File, Manifest, Pack, PackedFrame, Tablespace};
pub use notes::{Ends, Frame, FrameNotes, Heard, NamedPoint, Notes};
pub use object::{Object, Piece};
pub use point::Point;
pub use retention::Keep;

#[cfg(test)]
mod tests;
