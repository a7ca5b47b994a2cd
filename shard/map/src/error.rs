//! Why shards cannot be named, planned or moved.

use synapse_engine_identity::{CellName, Region};

use crate::{Move, Shard, ShardSet};

/// Why shards cannot be named, planned or moved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A list of shards does not parse.
    #[error("{0:?} names no shards; hint: use numbers and ranges from 0 to 255, like 0-15,32")]
    NoShards(String),
    /// A move is empty or too large.
    #[error("a move takes 1 to {max} shards, not {0}", max = Move::SHARDS_MAX)]
    Size(usize),
    /// The source lacks some of a move's shards.
    #[error("cell {0} does not serve the shards {1}")]
    NotServed(CellName, ShardSet),
    /// The target has some of them.
    #[error("cell {0} serves the shards {1} already")]
    Served(CellName, ShardSet),
    /// A cell has one move at a time.
    #[error("cell {0} has another move; hint: try again when that has ended")]
    Busy(CellName),
    /// A step has come too late.
    #[error("the move has ended or was undone in cell {0}")]
    Over(CellName),
    /// The stream does not catch up.
    #[error("the shards are written faster than cell {0} takes their changes; hint: move fewer at a time")]
    Behind(CellName),
    /// The pause would be too long.
    #[error("long transactions keep writing to the shards in cell {0}; hint: end them, and try again")]
    NotDrained(CellName),
    /// The digests differ.
    #[error("the copy in cell {0} differs from its source; hint: synapsectl verify")]
    Differs(CellName),
    /// A plan has nowhere to put a shard.
    #[error("no cell can take shard {0}; hint: give a cell a capacity above 0, or pin the shard to a cell that exists")]
    NoRoom(Shard),
    /// Nor one with this home.
    #[error(
        "shard {0} has its home in {1}, and no cell with a capacity has all its nodes there; hint: add such a cell, or set \
         [node] region on the nodes of one. `synapsectl node list` shows their regions"
    )]
    NoRoomAtHome(Shard, Region),
    /// A pin and a home exclude each other.
    #[error(
        "shard {0} cannot have its home in {1} and a pin to cell {2}, whose nodes are not all there; hint: pin it to a cell \
         in {1}, or to none"
    )]
    PinnedAway(Shard, Region, CellName),
}
