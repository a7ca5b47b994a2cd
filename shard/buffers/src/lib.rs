//! Byte buffers that the sessions of a thread pass on to each other.
//!
//! *What it is.* Ten thousand idle sessions can keep only small buffers. To grow and shrink one for each message of a kilobyte takes
//! a tenth of a pool's time. So a thread keeps the larger ones, by size.
//!
//! *The picture.* Floor 0.
//!
//! ```text
//! shelf -> reserve -> buffer -> remove -> shelf
//! ```
//!
//! *The laws.* An emptied buffer keeps at most 256 bytes. The shelves of a thread hold at most 4 MB. The shares of a [`Budget`]
//! never add up to more than its limit.
//!
//! *What it is not.* It is no allocator: the buffers are plain vectors, and may be dropped anywhere.
//!
//! *Where to start.* [`append`] and [`remove`].

mod budget;
mod shelves;

pub use budget::{Budget, Exhausted, Share};
pub use shelves::{append, remove, reserve};
