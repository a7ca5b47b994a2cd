//! The steps of a restore point of all cells (decision 31). If they stop anywhere, the holds end by themselves.

use futures_util::future::{join_all, try_join_all};
use synapse_engine_identity::CellName;

use crate::Id;

/// One attempt at a point. Each call goes to a present or former writer of that cell, and may fail.
pub trait Point {
    /// Why a step has failed.
    type Error;
    /// Which shards a cell has.
    type Placement;
    /// Where a cell's archives have the point.
    type Marks;

    /// From now on, for a limited time, the cell keeps its placement, decides no commit and prepares no final branch.
    /// Returns the commits that it has decided. It fails while a final branch is open, whose decision may arrive at any
    /// moment.
    fn hold(&self, cell: CellName) -> impl Future<Output = Result<(Self::Placement, Vec<Id>), Self::Error>>;
    /// Fails unless these cells serve every shard.
    fn require_all(&self, placements: Vec<Self::Placement>) -> impl Future<Output = Result<(), Self::Error>>;
    /// Waits until the writer that holds has committed its prepared branches of these, and then marks the cell's
    /// archives.
    fn mark(&self, cell: CellName, decided: &[Id]) -> impl Future<Output = Result<Self::Marks, Self::Error>>;
    /// Ends the hold. It succeeds only if that has lasted, and a quorum has all that was marked.
    fn release(&self, cell: CellName) -> impl Future<Output = Result<(), Self::Error>>;
}

/// The law **whole at the point**. Returns each cell's marks.
///
/// # Errors
/// The first failure. Each cell was released all the same, and the marks that were made must not be used.
pub async fn mark_all<P: Point>(point: &P, cells: &[CellName]) -> Result<Vec<P::Marks>, P::Error> {
    let marks = async {
        // Each hold has ended before its release is sent.
        let held = join_all(cells.iter().map(|cell| point.hold(*cell))).await;
        let (placements, decided): (Vec<_>, Vec<_>) = held.into_iter().collect::<Result<_, _>>()?;
        point.require_all(placements).await?;
        let decided = decided.concat();
        try_join_all(cells.iter().map(|cell| point.mark(*cell, &decided))).await
    };
    let marks = marks.await;
    let released = join_all(cells.iter().map(|cell| point.release(*cell))).await;
    let marks = marks?;
    released.into_iter().try_for_each(|outcome| outcome).map(|()| marks)
}
