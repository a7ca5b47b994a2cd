//! What an endpoint asks of a cell's writer. It crosses the network, so new variants go to the end.

use serde::{Deserialize, Serialize};

use crate::{Id, PreparedBranch};

/// What an endpoint asks of a cell's writer about the branches of its commits.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum WriterRequest {
    /// The writer is to store the branches that are prepared from now on. It answers with the number of the stream that
    /// reads them.
    Ready,
    /// Does a quorum have this prepared branch, which that stream has read? The writer waits a moment for it.
    Stored(u64, Id),
    /// The writer is to end this prepared branch as its deciding cell says. Has it ended?
    Settle(Id),
    /// The open transaction of this process may follow the changes of `main` that have this SHA-256.
    Admit([u8; 32], u32),
    /// Any later writer may follow these, for a branch that is stored.
    AdmitStored(Vec<[u8; 32]>),
    /// The writer is to decide no commit while the read with this number takes its snapshots. That ends by itself.
    Pause(u64),
    /// That read has them.
    Resume(u64),
    /// The writer of `main` is to find the digests that differ for good, and to make them equal.
    Even,
    /// As [`WriterRequest::Ready`], and the writer is to write a carrier for the next prepared branch with this id.
    ReadyToCarry(Id),
    /// The writer is to commit that carrier. Does it stand? Otherwise it never will.
    Carry(PreparedBranch),
    /// As [`WriterRequest::Pause`], and the commits of one cell wait too.
    PauseAll(u64),
}
