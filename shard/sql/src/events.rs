//! The kinds of writes. A trigger or a foreign key acts only on some.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::RangeVar;
use pg_raw_parse::raw::OnConflictAction;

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
