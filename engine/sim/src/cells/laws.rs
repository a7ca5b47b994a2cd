//! What must hold in every run.

use std::collections::BTreeSet;
use std::fmt;

/// One law. It is checked at the end of a run, unless its comment names another time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Law {
    /// Checked at each commit of a placement.
    #[error("at most one cell serves a shard")]
    OneOwner,
    /// Checked whenever a quorum has a commit.
    #[error("some cell holds each shard")]
    LastCopyStays,
    /// This law covers the branches that are written from their stored rows.
    #[error("a transaction commits in each of its cells once, or in none")]
    AllOrNothing,
    /// This law covers lost updates.
    #[error("the cell that serves a row has each committed write of it and no other, and no other cell has the row")]
    NothingIsLost,
    /// An outcome that is unknown says nothing.
    #[error("a client is told what has happened")]
    OutcomeIsTrue,
    /// Checked by each statement.
    #[error("a commit that was told is seen on every open writer")]
    ToldIsSeen,
    /// Checked by each read of one cell.
    #[error("no move changes which rows an open transaction reads")]
    ReadersRowsStay,
    /// This law covers reference rows.
    #[error("a change of all cells has reached all cells and rows, or none")]
    OneSchema,
    /// Checked by each accepted read.
    #[error("an accepted read has each shard once, from a cell that has all its rows")]
    EachShardOnce,
    /// A writer shows a commit of its cell alone that becomes void, to these reads as to any.
    #[error("an accepted read has each transaction whole or not at all, and none of several cells that is void")]
    WholeOrNotAtAll,
    /// Checked by each accepted read of present writers that has its proof.
    #[error("an accepted read that has a transaction has each that was told before that one began to commit")]
    InOrder,
    /// So no note of a commit or a move is lost.
    #[error("a read is accepted when all is at rest")]
    ReadsAgreeAgain,
    /// A restore leaves out the rows that a cell does not serve.
    #[error("a restore point has each shard once, each transaction whole or not at all, and none that is void")]
    WholeAtThePoint,
    /// The archive of a former writer may bring back a commit that has become void.
    #[error("a restore has each shard once and each transaction whole or not at all, wherever the archives end")]
    WholeAtAnyMoment,
    /// But for a final branch or a switch of shards that is half done, and a lost writer.
    #[error("a restore keeps all that the writers had archived at one moment")]
    ArchivedIsKept,
    /// Each write stands for the import of an id.
    #[error("a sequence has passed the ids of all cells")]
    IdsNeverMeet,
    /// Checked by each draw. A former writer may draw too.
    #[error("no number of a sequence is given twice")]
    NoIdTwice,
    /// Checked by each draw of the writer that serves the row.
    #[error("the ids of a shard ascend")]
    IdsAscend,
    /// Checked in the end.
    #[error("a value of a unique key has one row")]
    OneRowForValue,
    /// Checked in the end.
    #[error("a row that changes its shard key has one")]
    OneKeyForRow,
    /// Checked by each such statement.
    #[error("a write without a shard key finds a row that changes its key")]
    WriteFindsRow,
    /// Checked by each transaction of the feed, and in the end.
    #[error("a consumer gets each transaction that stands once and in one piece, and no other")]
    FeedIsWhole,
    /// Checked by each transaction of the feed.
    #[error("a consumer gets the writes of a row in their order, wherever it has moved")]
    FeedKeepsOrder,
    /// Checked whenever rounds are sent.
    #[error("each writer of main continues the rounds that a consumer has got")]
    OneNumbering,
    /// Checked while a node of each cell stays away.
    #[error("a majority of each cell ends all parts, and writes all shards")]
    MajorityGoesOn,
    /// Checked then too.
    #[error("a fence ends with its writer's term")]
    FenceEndsWithTerm,
    /// Checked when all nodes are back.
    #[error("each cell has a writer that takes clients")]
    CellsOpen,
    /// Checked then too.
    #[error("no transaction waits for ever")]
    WaitsEnd,
    /// Checked then too.
    #[error("no part, no decision and no late commit is left")]
    PartsEnd,
    /// Checked then too.
    #[error("every move ends or is undone by itself")]
    MovesEnd,
}

/// The laws that a run has broken. There is at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken(pub BTreeSet<Law>);

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.0.iter().map(Law::to_string)).join("; "))
    }
}
