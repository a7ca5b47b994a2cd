//! What nodes ask each other about shards. Later versions only append.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::CellName;
use synapse_shard_map::{Request, ShardSet};
use synapse_shard_span::{Decision, Id};

use crate::changes::Rows;
use crate::members::Round;

/// A longer question goes in parts: one row can be larger than a message between nodes.
pub(crate) const PART_BYTES: usize = 4 << 20;

/// Each names the type of its answer.
#[derive(Serialize, Deserialize)]
pub(crate) enum Question {
    /// `Outcome`, from a member of the asker's cell.
    Round(Round),
    /// From a cell's writer.
    Writer(OfWriter),
    /// `()`. The next bytes of the question with this number.
    Part(u64, Bytes),
    /// The answer to that question.
    LastPart(u64, Bytes),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum OfWriter {
    /// `(Placement, Progress)`.
    Status,
    /// `Sizes`.
    Sizes,
    /// `Readiness`.
    Readiness,
    /// `()`, once the source has taken the order.
    Send(ShardSet, CellName),
    /// `bool`: whether it was sending shards.
    Cancel,
    /// `Reply`. With the source's definitions, the target first compares its own.
    Step(Request<Rows>, Option<Vec<String>>),
    /// `synapse_shard_span::Reply`.
    Commits(synapse_shard_span::Question),
    /// `(Vec<Wait>, Vec<(Duration, Vec<Wait>)>)`: the present waits, and the last deadlocks.
    Waits,
    /// `Vec<OpenPart>`.
    OpenParts,
    /// `bool`: whether it had such a part.
    Settle(Id, Decision),
}
