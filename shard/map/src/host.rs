//! What a move needs from a cell's writer, and what two writers say to each other.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use synapse_engine_identity::CellName;

use crate::{Error, Move, MoveId, Placement, ShardSet, Stage, Version};

/// A cell's writer in one term. Its commits are provisional: they are void unless they reach a quorum in that term.
///
/// Any call may fail. A commit or a request may then have happened, or may still happen.
pub trait Host {
    /// Why a step has failed: a server or a link, or a rule of moves.
    type Error: From<Error>;
    /// A piece of a copy, or changes in their order: as much as one small transaction writes.
    type Rows;
    /// A snapshot of some shards, and their later changes up to an end. It ends with its term.
    type Stream;

    /// The placement as the server shows it. It may still become void, so no other cell must act on it.
    fn placement(&self) -> impl Future<Output = Result<Placement, Self::Error>>;
    /// Writes the placement if it still has this version. Returns when a quorum has that.
    fn replace(&self, version: Version, new: &Placement) -> impl Future<Output = Result<(), Self::Error>>;
    /// Has [`answer`](crate::answer) run at most once, on a present or former writer of that cell.
    fn ask(&self, cell: CellName, request: Request<Self::Rows>) -> impl Future<Output = Result<Reply, Self::Error>>;

    /// To the farthest region of the cluster. It is zero without regions.
    fn round_trip(&self) -> Duration;
    /// Whether this piece of a snapshot may be sent while so many others are on their way.
    fn has_room(&self, on_the_way: usize, next: &Self::Rows) -> bool;

    /// Returns when this writer has ended the prepared branches that it has inherited. These hold no locks, so no other
    /// wait finds them. It fails soon: such a branch may itself wait until [`Mover::recover`](crate::Mover::recover)
    /// has run.
    fn await_inherited_branches(&self) -> impl Future<Output = Result<(), Self::Error>>;
    /// Returns when the prepared branches have ended that this cell has now. It fails soon.
    fn await_open_branches(&self) -> impl Future<Output = Result<(), Self::Error>>;
    /// Returns when each member has applied the placement, and has ended the transactions that saw an earlier one.
    fn await_readers(&self) -> impl Future<Output = Result<(), Self::Error>>;
    /// Has each member apply the placement, refuse writes under earlier versions, and end its open writes of these shards.
    /// Then applies those writes here. False if one of its waits outlasts the limit.
    fn drain(
        &self,
        version: Version,
        shards: ShardSet,
        limit: Duration,
    ) -> impl Future<Output = Result<bool, Self::Error>>;
    /// Has the cell's sequences skip the explicit ids of its rows. Its index will not refuse them any more.
    fn skip_ids(&self) -> impl Future<Output = Result<(), Self::Error>>;
    /// [`Borrower::before_giving`](crate::Borrower::before_giving), in a cell that borrows.
    fn report_ids(&self) -> impl Future<Output = Result<(), Self::Error>>;
    /// [`Borrower::before_taking`](crate::Borrower::before_taking), in such a cell.
    fn renew_ids(&self) -> impl Future<Output = Result<(), Self::Error>>;

    /// Takes a snapshot, which is the stream's first end.
    fn open(&self, shards: ShardSet) -> impl Future<Output = Result<Self::Stream, Self::Error>>;
    /// `None` at the stream's end.
    fn read(&self, stream: &mut Self::Stream) -> impl Future<Output = Result<Option<Self::Rows>, Self::Error>>;
    /// Moves the stream's end behind all that has committed.
    fn extend(&self, stream: &mut Self::Stream) -> impl Future<Output = Result<(), Self::Error>>;
    /// Extends the stream, and returns the digest of its shards exactly there.
    fn extend_with_digest(&self, stream: &mut Self::Stream) -> impl Future<Output = Result<u128, Self::Error>>;

    /// Writes rows, in a transaction that keeps the placement at this version. Returns when a quorum has them.
    fn write(&self, version: Version, rows: Self::Rows) -> impl Future<Output = Result<(), Self::Error>>;
    /// The digest of these shards' rows here.
    fn digest(&self, shards: ShardSet) -> impl Future<Output = Result<u128, Self::Error>>;
    /// Deletes some rows of these shards in such a transaction. False if there are none.
    fn delete(&self, version: Version, shards: ShardSet) -> impl Future<Output = Result<bool, Self::Error>>;
}

/// What one cell asks of the other cell of a move.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request<Rows> {
    /// The target notes the move, and gets ready for rows.
    Begin(Move),
    /// The target writes these.
    Write(MoveId, Rows),
    /// The target fails unless its rows have this digest.
    Verify(MoveId, u128),
    /// The source's quorum has [`Stage::Given`]. The target serves the shards.
    Take(MoveId),
    /// Either cell says how far it has come.
    Stage(MoveId),
}

/// The stage of the request's move afterwards, which a quorum has. `None` if the cell does not name that move.
pub type Reply = Option<Stage>;

/// Commits the next stage of a cell's move.
pub(crate) async fn step<H: Host>(host: &H, before: &Placement, next: Option<Stage>) -> Result<Placement, H::Error> {
    let after = before.step(next);
    host.replace(before.version, &after).await.map(|()| after)
}
