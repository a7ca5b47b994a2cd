//! Makes digests equal that differ for good, so that reads of several cells go on.
//!
//! That happens when an operator ends a branch otherwise than its deciding cell, or a role notes a commit of its own. While all cells are
//! held as for a restore point, no commit and no move is half done. So a difference that is seen then has no such cause.

use std::collections::BTreeMap;

use synapse_engine_identity::{CellName, Origin, VersionVector};
use synapse_shard_map::Placement;
use synapse_shard_twophase::{Id, Point, mark_all};

use crate::error::Error;
use crate::points::hold::WriterStep;
use crate::points::{PointMaker, serve_all};

/// One look at the digests of all cells.
struct Look<'a> {
    maker: PointMaker<'a>,
    /// Names the holds.
    number: i64,
}

impl PointMaker<'_> {
    /// Returns whether it has found a difference. If another task holds the cells, it does nothing.
    pub(crate) async fn even_digests(self) -> Result<bool, Error> {
        let Ok(_alone) = self.points.making.try_lock() else {
            return Ok(false);
        };
        let cells = Vec::from_iter(self.roster.added(false).await?);
        let look = Look {
            maker: self,
            number: rand::random(),
        };
        let (all, mut has_evened) = (mark_all(&look, &cells).await?, false);
        let digest = |of: usize, other: usize| all[of].get(&cells[other]).map_or(0, |id| id.0);
        for (one, other) in (0..cells.len()).flat_map(|one| (0..one).map(move |other| (one, other))) {
            let difference = digest(one, other) ^ digest(other, one);
            if difference != 0 {
                let (one, other) = (cells[one], cells[other]);
                tracing::warn!(%one, %other, "two cells have noted different commits; a transaction may be half done for good");
                self.step::<()>(one, WriterStep::Even(other, Id(difference))).await?;
                has_evened = true;
            }
        }
        Ok(has_evened)
    }
}

impl Point for Look<'_> {
    type Error = Error;
    type Placement = Placement;
    type Marks = BTreeMap<CellName, Id>;

    async fn hold(&self, cell: CellName) -> Result<(Placement, Vec<Id>), Error> {
        self.maker.step(cell, WriterStep::Hold(self.number)).await
    }

    async fn require_all(&self, placements: Vec<Placement>) -> Result<(), Error> {
        serve_all(&placements).then_some(()).ok_or(Error::InTransit)
    }

    async fn mark(&self, cell: CellName, decided: &[Id]) -> Result<Self::Marks, Error> {
        let ended = WriterStep::Position(Some(self.number), decided.to_vec());
        self.maker.step::<(VersionVector, Vec<Origin>)>(cell, ended).await?;
        let digests: Vec<_> = self.maker.step(cell, WriterStep::Digests).await?;
        Ok(digests.into_iter().collect())
    }

    async fn release(&self, cell: CellName) -> Result<(), Error> {
        self.maker.step(cell, WriterStep::Release(self.number)).await
    }
}
