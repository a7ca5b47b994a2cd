//! `ON CONFLICT` on a key that each cell enforces by itself.
//!
//! Such a key is accepted because its values are not given twice. An `INSERT` that gives them, and expects a conflict, says
//! otherwise.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::InsertStmt;

use crate::inserted::column;
use crate::statements::Router;
use crate::tables::Resolved;
use crate::tree::inserted_position;
use crate::{Obstacle, UniqueKey};

impl Router<'_> {
    pub(crate) fn upserts(&mut self, insert: &InsertStmt) {
        let Some((relation, conflict)) = insert.relation().zip(insert.on_conflict_clause()) else {
            return;
        };
        let Resolved::Sharded(table, _) = self.tables.meaning(relation) else {
            return;
        };
        let is_arbiter = |key: &UniqueKey| {
            conflict.infer().is_none_or(|target| {
                let is_named = |name: &str| {
                    let mut columns = target.index_elems().iter();
                    columns.any(|column| matches!(column, Node::IndexElem(element) if element.name() == Some(name)))
                };
                target.conname() == Some(&key.name)
                    || key.columns.iter().all(|(name, _)| is_named(name)) && !is_named(&table.key)
            })
        };
        let is_given = |key: &UniqueKey| key.columns.iter().all(|(name, at)| gives(insert, name, *at));
        if let Some(key) = table.keys_of_cells.iter().find(|key| is_arbiter(key) && is_given(key)) {
            let obstacle = Obstacle::Upsert(key.name.clone(), table.key.clone());
            self.needs_all(Some(obstacle.clone()));
            self.route.indivisible = Some(obstacle);
        }
    }
}

/// Whether some row may have a value for this column, which is the table's `at`th.
fn gives(insert: &InsertStmt, name: &str, at: usize) -> bool {
    let at = inserted_position(insert, name, Some(at));
    let (Some(at), Node::SelectStmt(rows)) = (at, insert.select_stmt()) else {
        return false;
    };
    column(rows, at).into_iter().any(|value| match value {
        Some(value) => !matches!(value, Node::SetToDefault(_)),
        None => rows.values_lists().is_empty(),
    })
}
