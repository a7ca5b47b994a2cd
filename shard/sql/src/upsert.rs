//! `ON CONFLICT` on a key that each cell enforces by itself, as under a node of version 0.2.0.
//!
//! That accepts such a key because its values are not given twice. An `INSERT` that gives them, and expects a conflict, says
//! otherwise.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::InsertStmt;

use crate::claims::{gives, is_drawing};
use crate::statements::Router;
use crate::tables::Resolved;
use crate::{Obstacle, UniqueKey};

impl Router<'_> {
    pub(crate) fn upserts(&mut self, insert: &InsertStmt) {
        let conflict = insert
            .on_conflict_clause()
            .filter(|_| self.tables.checked_keys.is_none());
        let Some((relation, conflict)) = insert.relation().zip(conflict) else {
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
        let is_given = |key: &UniqueKey| {
            key.columns
                .iter()
                .all(|(name, at)| gives(insert, name, *at, is_drawing))
        };
        if let Some(key) = table.keys_of_cells.iter().find(|key| is_arbiter(key) && is_given(key)) {
            let obstacle = Obstacle::Upsert(key.name.clone(), table.key.clone());
            self.needs_all(Some(obstacle.clone()));
            self.route.indivisible = Some(obstacle);
        }
    }
}
