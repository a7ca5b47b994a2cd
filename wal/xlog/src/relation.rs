use synapse_wal_types::Oid;

/// Bytes of a block of a relation (`BLCKSZ`): 8192 in every build that is packaged.
pub const BLOCK_BYTES: u16 = 8192;

/// The files of one relation: their tablespace, their database and the number in their names (`RelFileLocator`, before
/// version 16 `RelFileNode`; `storage/relfilelocator.h`). The number changes when the relation is rewritten.
/// It is printed as `pg_waldump` does: `1663/16384/2619`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("{tablespace}/{database}/{number}")]
pub struct RelFileLocator {
    /// The tablespace; 1663 is `pg_default`, 1664 `pg_global`.
    pub tablespace: Oid,
    /// The database; 0 for relations that all databases share.
    pub database: Oid,
    /// The number in the file's name, not the relation's own id.
    pub number: Oid,
}

/// One of the files of a relation (`ForkNumber`, `common/relpath.h`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Fork {
    /// The rows, or the index.
    Main,
    /// Where the main fork has free space. Its changes are not in the WAL.
    #[strum(to_string = "fsm")]
    FreeSpaceMap,
    /// Which blocks all transactions see. The WAL contains its changes only implicitly: see [`blocks`](crate::blocks).
    #[strum(to_string = "vm")]
    VisibilityMap,
    /// The initial contents of an unlogged relation, to which a crash resets it.
    Init,
}

impl Fork {
    /// All of them, in the order of their numbers.
    pub const ALL: [Fork; 4] = [Fork::Main, Fork::FreeSpaceMap, Fork::VisibilityMap, Fork::Init];

    /// The fork with this number, 0 to 3.
    #[must_use]
    pub fn from_number(number: u32) -> Option<Fork> {
        Fork::ALL.into_iter().find(|fork| *fork as u32 == number)
    }
}

/// The number of a block in its fork, counted from 0. Multiplied by [`BLOCK_BYTES`] it is an offset in the fork, whose
/// files are split at 1 GiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub struct BlockNumber(pub u32);
