//! The placements of all cells, as an endpoint has last heard them. They may be stale, so each cell checks a route.

use std::collections::BTreeMap;
use std::ops::BitOr;

use synapse_engine_identity::CellName;

use crate::{Placement, ShardSet, Stage, Version};

/// What a statement or a transaction needs of its cell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// Whether that must be `main`.
    pub main: bool,
    /// The shards that it must serve.
    pub shards: ShardSet,
}

impl Needs {
    /// Whether any cell would do.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self == Needs::default()
    }
}

impl BitOr for Needs {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Needs {
            main: self.main || other.main,
            shards: self.shards | other.shards,
        }
    }
}

/// Who has what a transaction needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// This cell. It is `main` if any would do.
    Cell(CellName),
    /// These two, and perhaps more.
    Several(CellName, CellName),
    /// A shard is between two cells, or in one that has not been heard.
    Unknown,
}

/// The placements of all cells.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Map(BTreeMap<CellName, Placement>);

impl Map {
    /// Replaces what is known of one cell.
    pub fn hear(&mut self, placement: Placement) {
        self.0.insert(placement.cell, placement);
    }

    /// What is known of each cell.
    pub fn placements(&self) -> impl Iterator<Item = &Placement> {
        self.0.values()
    }

    /// The version of a cell's placement.
    #[must_use]
    pub fn version(&self, cell: CellName) -> Option<Version> {
        self.0.get(&cell).map(|placement| placement.version)
    }

    /// The cell for a transaction.
    #[must_use]
    pub fn find(&self, needs: Needs) -> Found {
        if needs.shards == ShardSet::EMPTY {
            return Found::Cell(CellName::MAIN);
        }
        let may_run = |placement: &&Placement| {
            needs.shards - placement.serves == ShardSet::EMPTY && (placement.cell.is_main() || !needs.main)
        };
        // If two claim a shard, the source of its move is the stale one.
        let sends = |placement: &&Placement| {
            placement
                .moving
                .is_some_and(|(of, _)| of.shards & needs.shards != ShardSet::EMPTY)
        };
        if let Some(only) = self.0.values().filter(may_run).min_by_key(sends) {
            return Found::Cell(only.cell);
        }
        let is_needed = |placement: &&Placement| {
            needs.shards & placement.serves != ShardSet::EMPTY && !(needs.main && placement.cell.is_main())
        };
        let needed = self.0.values().filter(is_needed).map(|placement| placement.cell);
        let mut needed = needs.main.then_some(CellName::MAIN).into_iter().chain(needed);
        let both = needed.next().zip(needed.next());
        both.map_or(Found::Unknown, |(one, other)| Found::Several(one, other))
    }

    /// Whether a move may refuse such a transaction for the moment. Its triggers can write other shards of its cell.
    #[must_use]
    pub fn is_switching(&self, needs: Needs) -> bool {
        match self.find(needs) {
            Found::Cell(cell) => matches!(
                self.0.get(&cell).and_then(|placement| placement.moving),
                Some((_, Stage::Closed))
            ),
            Found::Several(..) => false,
            Found::Unknown => true,
        }
    }
}

#[cfg(test)]
mod tests;
