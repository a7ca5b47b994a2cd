//! Who wrote what: the names that stamps, journals and registers are made of.
//!
//! *What it is.* [`NodeId`], [`Origin`], [`TxnId`], [`VersionVector`], [`Hlc`], [`Stamp`], and the neutral [`Write`].
//! [`Fingerprint`] names a certificate, and [`advisory!`] the cluster's advisory locks.
//! The kernel speaks of writes, so that it needs to know nothing of rows or of pgoutput.
//!
//! *The picture.* Floor 1, above `wal/types`. Pure values; cheap to copy or to share.
//!
//! *The laws.* An origin is one unbroken line of WAL: a node *and* an incarnation. A [`TxnId`] names one committed
//! transaction for ever. A causally later transaction has a greater [`Hlc`].
//!
//! *What it is not.* No rows and no values (`engine/change`), no decisions (`engine/replication`).
//!
//! *Where to start.* [`Stamp`].

mod advisory;
mod cell;
mod fingerprint;
mod node;
mod origin;
mod region;
mod stamp;
mod version_vector;
mod write;

pub use advisory::fill_in_locks;
pub use cell::{CellName, InvalidCellName};
pub use fingerprint::{Fingerprint, InvalidFingerprint};
pub use node::{InvalidNodeId, NodeId};
pub use origin::{Incarnation, Origin, ParseOriginError, TxnId};
pub use region::{InvalidRegion, Region};
pub use stamp::{Epoch, Hlc, Stamp};
pub use version_vector::VersionVector;
pub use write::{ColumnId, ColumnSet, KeyHash, RowId, TableId, Write, WriteOp};

#[cfg(test)]
mod tests;
