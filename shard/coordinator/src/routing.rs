//! What is known of a transaction's cells, over all its attempts.
//!
//! A transaction that has begun in the wrong cell, or whose shards move, is rolled back and repeated, under the law **same answers**.

use synapse_engine_identity::CellName;
use synapse_shard_map::{Found, Map, Needs, Shard, ShardSet};
use synapse_shard_relay::Problem;

use crate::distributed::Distributed;
use crate::locate::Lookups;

/// What a dump needs.
pub(crate) const EVERYTHING: Needs = Needs {
    main: true,
    shards: ShardSet::ALL,
};

/// A repeat resets `distributed`, `entered` and `locked`, and keeps the other fields.
#[derive(Debug, Default)]
pub(crate) struct Routing {
    /// What the transaction needs of its first cell.
    pub(crate) needs: Needs,
    /// What its last statement with a table has needed.
    pub(crate) wanted: Needs,
    /// The shards that the present branch has checked.
    pub(crate) entered: ShardSet,
    /// The shards that it has locked against a move.
    pub(crate) locked: ShardSet,
    /// The locks of prepared branches that `synapse.check_snapshot` has waited for.
    pub(crate) awaited: Vec<(CellName, u16)>,
    pub(crate) distributed: Distributed,
    /// `READ COMMITTED` until a server has said otherwise.
    pub(crate) isolation: Isolation,
    /// Whether it has begun again in the cell of a statement that changes the session.
    pub(crate) has_moved_session: bool,
    /// Whether it has released its connections, for the snapshot or the pool of a further cell.
    pub(crate) has_released: bool,
    /// Whether it has a statement that a [`near`](crate::near) cell would answer otherwise than `main`.
    pub(crate) shuns_near: bool,
    pub(crate) stage: Stage,
    pub(crate) misroute: Misroute,
    pub(crate) lookups: Lookups,
    /// Whether a server has refused a row that would have left its cell.
    pub(crate) expects_departures: bool,
}

/// A transaction's isolation level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Isolation {
    /// Each statement has its own snapshots.
    #[default]
    ReadCommitted,
    /// All cells take their snapshots together, when the transaction needs its second cell.
    RepeatableRead,
    /// The transaction stays in one cell.
    Serializable,
}

/// How firmly a transaction is in its first cell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    /// No statement has needed a certain cell.
    #[default]
    Open,
    /// No statement has needed a certain cell, but one has given an answer that may differ in a repeat.
    Answered,
    /// The transaction has left the cell in which it had begun before it needed any.
    Redirected,
    /// A statement has run in its cell.
    Placed,
}

/// What is known of a cell's refusal of the route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Misroute {
    #[default]
    None,
    /// The cell has just refused, and has not been asked for its placement since.
    New,
    /// A move explains it. The transaction waits for the end of the switch.
    Known,
    /// No move explains it. The client gets the next refusal.
    Lasting,
}

impl Routing {
    pub(crate) fn forget_branches(&mut self) {
        (self.entered, self.locked, self.distributed) = Default::default();
    }

    /// The transaction's first statement has been led to a wrong cell.
    pub(crate) fn forget_place(&mut self) {
        (self.needs, self.wanted, self.stage) = Default::default();
    }

    /// The cell in which the next attempt begins. `None` until the map has changed.
    pub(crate) fn cell(&mut self, map: &Map, any: CellName) -> Option<CellName> {
        match map.find(self.needs) {
            _ if self.misroute == Misroute::Known && self.is_switching(map) => None,
            _ if map.find(self.wanted) == Found::Unknown => None,
            Found::Cell(_) if self.needs.is_empty() => Some(any),
            Found::Cell(cell) => Some(cell),
            // A move has parted its keys. The repeat finds their cells one by one.
            Found::Several(..) => {
                self.needs = Needs::default();
                Some(any)
            }
            Found::Unknown => None,
        }
    }

    /// A server has computed something that would differ in a repeat.
    pub(crate) fn has_answered(&mut self) {
        if self.stage != Stage::Placed {
            self.stage = Stage::Answered;
        }
    }

    /// The shard of the last statement with a table, if that had only one.
    pub(crate) fn last_shard(&self) -> Option<Shard> {
        let shards = self.wanted.shards;
        (shards.count() == 1).then(|| shards.iter().next()).flatten()
    }

    /// The shards that statements in the present cell have named.
    pub(crate) fn shards(&self) -> ShardSet {
        self.needs.shards | self.wanted.shards | self.entered
    }

    /// What leads to this cell, in which the last statement has run.
    pub(crate) fn needs_of_last(&self, cell: CellName) -> Needs {
        match self.distributed.first {
            Some(first) if first != cell => self.wanted,
            Some(_) | None => self.needs,
        }
    }

    pub(crate) fn is_switching(&self, map: &Map) -> bool {
        map.is_switching(self.needs) || map.is_switching(self.wanted)
    }

    /// Whether the transaction is repeated because it has one snapshot, and has taken that before it came to its cells.
    pub(crate) fn has_met_cell_late(&self) -> bool {
        self.isolation == Isolation::RepeatableRead && (self.has_released || self.stage == Stage::Redirected)
    }

    /// The error of a repeat that has given other answers, if no retry would do better.
    pub(crate) fn divergence(&self) -> Option<Problem> {
        (self.stage == Stage::Redirected || self.has_moved_session).then(|| {
            Problem::new(
                "0A000",
                "the transaction has begun in another cell than that of its shard key",
            )
            .detail("It was repeated there, and gave other results than the client has seen.")
            .hint(match self.has_moved_session {
                true => "Begin it with the statement that has failed.",
                false => "Begin it with a statement that has the shard key.",
            })
        })
    }
}

/// The error of a `REPEATABLE READ` transaction whose first snapshot does not fit that of a further cell.
pub(crate) fn too_late_for_cell(why: &str) -> Problem {
    let what = "could not serialize access, because the transaction needs a further cell";
    let hint = "Run it again. This session now takes the snapshots of all cells with its first query.";
    Problem::new("40001", what).detail(why).hint(hint)
}

pub(crate) fn shards_have_moved() -> Problem {
    Problem::new(
        "40001",
        "the shards of this transaction are moving, and it cannot be repeated",
    )
    .hint("Run it again.")
}
