//! A cell's own part of the map. It is one row, which commits, fails over and is restored with the rows that it describes.

use serde::{Deserialize, Serialize};
use synapse_engine_identity::CellName;

use crate::{Error, Shard, ShardSet};

/// Counts the changes of one cell's placement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version(pub u64);

/// No two moves that a target hears of have the same id, because it hears only when the source's quorum has the move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveId {
    /// The cell that gives the shards.
    pub source: CellName,
    /// The source's placement before the move.
    pub after: Version,
}

/// Shards on their way from one cell to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The move's id, with its source.
    pub id: MoveId,
    /// The cell that takes the shards.
    pub target: CellName,
    /// The shards.
    pub shards: ShardSet,
}

impl Move {
    /// A move scans whole tables, so it takes many shards. An undo wastes all their copy, so it does not take more.
    pub const SHARDS_MAX: usize = 64;
}

/// How far a move has come in one of its two cells. Its text is its name in `synapse.placement`, and for users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum Stage {
    /// The source copies and streams the shards.
    Sending,
    /// The source takes no more writes of them.
    Closed,
    /// The source no longer serves them. There is no way back.
    Given,
    /// The target takes rows, and does not serve them.
    Receiving,
    /// The target deletes the rows of an undone move. It takes no more, or one could come behind its last look.
    Discarding,
}

/// Which shards a cell serves, and its move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The cell.
    pub cell: CellName,
    /// Each change raises it.
    pub version: Version,
    /// The shards that are read here.
    pub serves: ShardSet,
    /// A cell has one move at a time.
    pub moving: Option<(Move, Stage)>,
}

impl Placement {
    /// The shards that are written here: all or some of those that it serves.
    #[must_use]
    pub fn writes(&self) -> ShardSet {
        let closed = self.moving.filter(|(_, stage)| *stage == Stage::Closed);
        closed.map_or(self.serves, |(shard_move, _)| self.serves - shard_move.shards)
    }

    /// The shards of which it may have rows. Reads must leave out those that it does not serve.
    #[must_use]
    pub fn holds(&self) -> ShardSet {
        self.moving
            .map_or(self.serves, |(shard_move, _)| self.serves | shard_move.shards)
    }

    /// Whether a transaction that sees this placement may write a shard. `drained` is the last version that its server has
    /// [drained](crate::Host::drain) for. An older snapshot would not show that the shard has left.
    #[must_use]
    pub fn admits_write(&self, shard: Shard, drained: Version) -> bool {
        self.version >= drained && self.writes().contains(shard)
    }

    /// `None` if it does not name this move.
    #[must_use]
    pub fn stage_of(&self, id: MoveId) -> Option<Stage> {
        self.moving
            .filter(|(shard_move, _)| shard_move.id == id)
            .map(|(_, stage)| stage)
    }

    /// With a new move, as its source or its target.
    pub(crate) fn begin(&self, new: Move) -> Result<Self, Error> {
        let (served, lacking) = (new.shards & self.serves, new.shards - self.serves);
        let stage = match (new.id.source == self.cell, new.target == self.cell) {
            _ if !(1..=Move::SHARDS_MAX).contains(&new.shards.count()) => return Err(Error::Size(new.shards.count())),
            _ if self.moving.is_some() => return Err(Error::Busy(self.cell)),
            (true, false) if lacking == ShardSet::EMPTY => Stage::Sending,
            (false, true) if served == ShardSet::EMPTY => Stage::Receiving,
            _ if new.target == self.cell && served != ShardSet::EMPTY => return Err(Error::Served(self.cell, served)),
            _ => return Err(Error::NotServed(self.cell, lacking)),
        };
        Ok(self.with(self.serves, Some((new, stage))))
    }

    /// Without the move that waits for a lost cell, whose archive may know nothing of it. A source takes back what it has
    /// given, and a target discards. `None` if no move waits for that cell.
    #[must_use]
    pub fn without(&self, lost: CellName) -> Option<Self> {
        match self.moving? {
            (shard_move, Stage::Given) if shard_move.target == lost => Some(self.with(self.holds(), None)),
            (shard_move, Stage::Receiving) if shard_move.id.source == lost => Some(self.step(Some(Stage::Discarding))),
            (_, Stage::Sending | Stage::Closed | Stage::Given | Stage::Receiving | Stage::Discarding) => None,
        }
    }

    /// With its move at the next stage, or ended.
    pub(crate) fn step(&self, next: Option<Stage>) -> Self {
        use Stage::{Closed, Discarding, Given, Receiving, Sending};
        let (shard_move, stage) = self.moving.expect("only a move has steps");
        let serves = match (stage, next) {
            (Closed, Some(Given)) => self.serves - shard_move.shards,
            (Receiving, None) => self.serves | shard_move.shards,
            (Sending, Some(Closed))
            | (Closed, Some(Sending))
            | (Receiving, Some(Discarding))
            | (Sending | Closed | Given | Discarding, None) => self.serves,
            (_, Some(next)) => panic!("one owner: no move goes from {stage:?} to {next:?}"),
        };
        self.with(serves, next.map(|stage| (shard_move, stage)))
    }

    fn with(&self, serves: ShardSet, moving: Option<(Move, Stage)>) -> Self {
        Placement {
            cell: self.cell,
            version: Version(self.version.0 + 1),
            serves,
            moving,
        }
    }
}
