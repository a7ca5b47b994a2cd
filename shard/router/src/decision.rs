//! The one place that says how a statement runs on several cells.

use synapse_engine_identity::CellName;
use synapse_shard_map::{Found, Map, Needs, ShardSet};
use synapse_shard_sql::{Broadcast, Obstacle, Route};

use crate::{Refusal, Values};

/// How a statement runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// As it is, in one cell.
    OneCell(Target),
    /// An `INSERT` or a `COPY FROM` whose rows are divided among their cells.
    SplitInsert,
    /// The planner makes fragments for the cells, and a final query.
    MultiCellQuery,
    /// In one cell, whose changes of this kind all others then follow.
    Broadcast(Target, Broadcast),
    /// In each cell by itself, outside of a transaction. The target comes last.
    EachCell(Target),
    /// Not at all.
    Refuse(Refusal),
}

/// The cell that has all that a statement needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The statement needs no certain cell.
    Any,
    /// This cell.
    Cell(CellName),
    /// A shard is between two cells, or in one that has not been heard.
    Unknown,
}

/// Whether the catalogue describes the schema that a statement sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Schema {
    /// It does.
    Known,
    /// The statement's transaction may have changed it. So a name without a shard key may hide a change of all cells.
    Changed,
}

/// What a statement needs, with the values that it has this time.
#[derive(Clone, Copy, Debug)]
pub struct Demand<'a> {
    route: &'a Route,
    sql: &'a [u8],
    /// Its shards, and whether it needs `main`.
    pub needs: Needs,
    /// Why it needs all shards.
    obstacle: Option<&'a Obstacle>,
}

impl<'a> Demand<'a> {
    /// `by_path` is what its names without a schema need, by the session's search path.
    #[must_use]
    pub fn of(route: &'a Route, values: &Values<'a>, by_path: Needs) -> Self {
        let shards = match &route.obstacle {
            Some(obstacle) => Err(obstacle),
            None => values
                .shards(route)
                .map(ShardSet::from_iter)
                .ok_or(&Obstacle::Unreadable),
        };
        let needs = Needs {
            main: route.main.is_some(),
            shards: shards.unwrap_or(ShardSet::ALL),
        };
        Demand {
            route,
            sql: values.sql,
            needs: needs | by_path,
            obstacle: shards.err(),
        }
    }

    /// Whether the endpoint could not read the text or a key. Such a statement is mostly wrong, and a server can say how.
    #[must_use]
    pub fn is_unreadable(&self) -> bool {
        matches!(self.obstacle, Some(Obstacle::Unparsed | Obstacle::Unreadable))
    }

    /// How the statement runs under this map.
    #[must_use]
    pub fn decide(&self, map: &Map, schema: Schema) -> Decision {
        let target = match map.find(self.needs) {
            Found::Several(one, other) => return self.in_several_cells([one, other]),
            Found::Cell(_) if self.needs.is_empty() => Target::Any,
            Found::Cell(cell) => Target::Cell(cell),
            Found::Unknown => Target::Unknown,
        };
        let is_unseen = schema == Schema::Changed && self.needs.shards == ShardSet::EMPTY;
        match self.route.broadcast {
            Broadcast::None if is_unseen => Decision::Broadcast(target, Broadcast::Code),
            Broadcast::None if self.route.each_cell => Decision::EachCell(target),
            Broadcast::None => Decision::OneCell(target),
            changes @ (Broadcast::Code | Broadcast::Rows | Broadcast::Block | Broadcast::Schema) => {
                Decision::Broadcast(target, changes)
            }
        }
    }

    fn in_several_cells(&self, cells: [CellName; 2]) -> Decision {
        let route = self.route;
        match (&route.indivisible, self.obstacle) {
            (Some(obstacle), _) => Decision::Refuse(Refusal::indivisible(obstacle)),
            (None, _) if route.split.is_some() => Decision::SplitInsert,
            (None, _) if route.crossing.is_some() => Decision::MultiCellQuery,
            (None, Some(Obstacle::Unparsed)) => Decision::Refuse(Refusal::unparsed(self.sql, cells)),
            (None, Some(obstacle)) if route.is_lone => Decision::Refuse(Refusal::obstructed(obstacle, cells)),
            (None, Some(obstacle)) => Decision::Refuse(Refusal::several_statements(obstacle)),
            (None, None) => Decision::Refuse(Refusal::several_keys(route.main.as_deref(), cells)),
        }
    }
}
