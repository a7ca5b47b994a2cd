//! The kinds of writes. A trigger or a foreign key acts only on some.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::RangeVar;
use pg_raw_parse::raw::OnConflictAction;

use crate::{Distribution, Footprint, Obstacle, Shards, Tables};

/// A set of `INSERT`, `UPDATE`, `DELETE` and `TRUNCATE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Events(u8);

#[expect(missing_docs, reason = "they are the statements of SQL")]
impl Events {
    pub const COUNT: usize = 4;
    pub const INSERT: Self = Events(1);
    pub const UPDATE: Self = Events(2);
    pub const DELETE: Self = Events(4);
    pub const TRUNCATE: Self = Events(8);
    pub const ALL: Self = Events(15);
}

impl Events {
    /// The table that a statement writes, and how. `None` for any other node.
    #[must_use]
    pub fn of(statement: Node<'_>) -> Option<(&RangeVar, Self)> {
        match statement {
            Node::InsertStmt(insert) => match insert.on_conflict_clause().map(|clause| clause.action) {
                Some(OnConflictAction::ONCONFLICT_UPDATE) => Some((insert.relation()?, Self::INSERT.or(Self::UPDATE))),
                _ => Some((insert.relation()?, Self::INSERT)),
            },
            Node::UpdateStmt(update) => Some((update.relation()?, Self::UPDATE)),
            Node::DeleteStmt(delete) => Some((delete.relation()?, Self::DELETE)),
            Node::MergeStmt(merge) => Some((merge.relation()?, Self::ALL)),
            _ => None,
        }
    }

    /// Those that either has.
    #[must_use]
    pub const fn or(self, other: Self) -> Self {
        Events(self.0 | other.0)
    }

    /// Their places in an array with an element for each event.
    pub fn places(self) -> impl Iterator<Item = usize> {
        (0..Self::COUNT).filter(move |at| self.0 >> at & 1 == 1)
    }
}

impl Default for Events {
    /// Code runs for any write, unless more is known.
    fn default() -> Self {
        Self::ALL
    }
}

impl Tables {
    /// The footprint of the code that such a write of a relation runs in its cell.
    #[must_use]
    pub fn of_write(&self, name: &str, events: Events) -> Footprint {
        let (each, of_all) = (self.writes_by_event.get(name), self.writes.get(name).copied());
        events.places().fold(Footprint::default(), |all, at| {
            let mut footprint = each.map(|each| each[at]).or(of_all).unwrap_or_default();
            footprint.main &= !self.forwarded.has_event(name, at);
            all.and(footprint)
        })
    }

    /// [`Tables::obstacle_of`] for such a write.
    #[must_use]
    pub fn obstacle_of_write(&self, name: &str, events: Events) -> Obstacle {
        if self.of_write(name, events).shards != Shards::All
            && let Some(each) = self.causes_of_main.get(name)
            && let Some(function) = events.places().find_map(|at| each[at].clone())
        {
            return Obstacle::Main(name.to_owned(), function);
        }
        let Some(each) = self.causes_by_event.get(name) else {
            return self.obstacle_of(name);
        };
        match events.places().find_map(|at| each[at].clone()) {
            Some(cause) => Obstacle::Body(name.to_owned(), cause),
            None => Obstacle::Code(name.to_owned()),
        }
    }

    /// In words: the writes and calls that their code keeps from running once other cells have shards.
    #[must_use]
    pub fn refused_code(&self) -> Vec<String> {
        let verbs = [
            ("INSERT", Events::INSERT),
            ("UPDATE", Events::UPDATE),
            ("DELETE", Events::DELETE),
        ];
        let mut all = Vec::new();
        for (name, relations) in &self.relations {
            let is_sharded = relations.iter().any(|it| it.distribution.sharded().is_some());
            let has_rows = relations.iter().any(|it| it.distribution != Distribution::View);
            for (verb, events) in verbs.into_iter().filter(|_| has_rows) {
                let footprint = self.of_write(name, events);
                if footprint.shards == Shards::All && (is_sharded || !self.unread.contains(name)) {
                    all.push(format!(
                        "{verb} on {name}: {}",
                        self.obstacle_of_write(name, events).what()
                    ));
                } else if is_sharded && footprint.main {
                    all.push(format!(
                        "{verb} on {name} outside of main: {}",
                        self.obstacle_of_write(name, events).what()
                    ));
                }
            }
            let is_unreadable = is_sharded && self.reads.get(name).is_some_and(|it| it.shards == Shards::All);
            all.extend(is_unreadable.then(|| format!("SELECT on {name}: a policy may use any shard")));
        }
        let is_refused = |name: &String| !self.unread.contains(name) && self.key_arguments(name).is_empty();
        let calls = (self.calls.iter()).filter(|(name, it)| it.shards == Shards::All && is_refused(name));
        let mut calls = Vec::from_iter(calls.map(|(name, _)| format!("{name}(): {}", self.obstacle_of(name).what())));
        all.sort();
        calls.sort();
        [all, calls].concat()
    }
}
