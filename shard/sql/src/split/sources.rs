//! Whether the rows of a statement can be divided among the cells, and where they come from.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{InsertStmt, SelectStmt};
use pg_raw_parse::raw::OverridingKind;

use super::conflicts::Conflict;
use super::ids::Column;
use super::{Child, RowSource, Split, Spool};
use crate::inserted::{bare_column, inserted_keys, key_position, listed, unnested};
use crate::statements::Router;
use crate::tables::Resolved;
use crate::tree::{function_name, has_limit, is_star, nodes, relation_sql};
use crate::{Obstacle, Origin, Sharded, quoted};

impl Router<'_> {
    /// For a text of this one statement, once that has its route.
    pub(crate) fn split(&self, statement: Node<'_>) -> Option<Split> {
        let is_in_the_way = |obstacle: &Obstacle| !matches!(obstacle, Obstacle::Computed(..) | Obstacle::Copy(_));
        if self.route.main.is_some() || self.route.obstacle.as_ref().is_some_and(is_in_the_way) {
            return None;
        }
        let (relation, insert) = match statement {
            Node::InsertStmt(insert) if insert.with_clause().is_none() => (insert.relation()?, Some(insert)),
            Node::CopyStmt(copy) if copy.is_from => (copy.relation()?, None),
            _ => return None,
        };
        let Resolved::Sharded(table, _) = self.tables.meaning(relation) else {
            return None;
        };
        let (key, loose) = (self.tables.key_column(relation, table), self.tables.loose_key(relation));
        let spool = match statement {
            Node::CopyStmt(copy) => Spool::of(copy, key, self.tables, self.route.defaults.timed.first()),
            _ => None,
        };
        let (position, source) = match (insert, statement) {
            (Some(insert), _) => (key_position(insert, table, self.tables), self.source(insert, table)?),
            // Each cell would draw another key for a row.
            (None, Node::CopyStmt(copy)) if copy.options().iter().all(|option| option.defname() != Some("default")) => {
                let names_key = copy.attlist().iter().any(|column| column.as_str() == Some(key));
                (copy.attlist().is_empty() || names_key || spool.is_some()).then_some((None, RowSource::Copy))?
            }
            (None, _) => return None,
        };
        self.reads_nothing(statement).then(|| Split {
            table: relation_sql(relation),
            key: quoted(key),
            is_nullable: loose.is_some_and(|key| key.is_nullable),
            child: loose.and_then(|key| key.parent_shard.clone()).map(|function| Child {
                function,
                keys: (insert.and_then(|insert| inserted_keys(insert, table, self.tables, self.values)))
                    .unwrap_or_default(),
            }),
            key_type: table.key_type,
            numbered: insert.map_or_else(Vec::new, |insert| {
                let all = self
                    .tables
                    .numbered(relation.schemaname(), relation.relname().unwrap_or_default());
                all.into_iter().map(|column| Column::of(column, insert)).collect()
            }),
            overrides: insert.is_some_and(|insert| insert.override_ == OverridingKind::OVERRIDING_SYSTEM_VALUE),
            conflict: insert.and_then(Conflict::of),
            returns_some: insert.is_some_and(|insert| self.returns_some(insert)),
            position,
            source,
            spool,
        })
    }

    fn source(&self, insert: &InsertStmt, table: &Sharded) -> Option<RowSource> {
        let position = key_position(insert, table, self.tables);
        let is_nullable = (self.tables.loose_key(insert.relation()?)).is_some_and(|key| key.is_nullable);
        let has_keys = match table.is_child() {
            true => inserted_keys(insert, table, self.tables, self.values).is_some(),
            false => self.route.obstacle.is_none(),
        };
        let Node::SelectStmt(select) = insert.select_stmt() else {
            return Some(RowSource::Values(vec![None]));
        };
        if insert.override_ == OverridingKind::OVERRIDING_USER_VALUE {
            return None;
        }
        let rows = select.values_lists();
        if rows.is_empty() && !keeps_rows(select) {
            return None;
        } else if let Some(list) = position.and_then(|at| listed(select, at)) {
            let are_bare = select
                .target_list()
                .iter()
                .all(|target| bare_column(target.val()).is_some());
            let is_plain = are_bare && has_keys && has_only_rows(list.rows) && !self.returns_some(insert);
            return is_plain.then(|| RowSource::Listed(quoted(list.name)));
        } else if rows.is_empty() {
            let has_keys = has_keys && select.target_list().len() == 1;
            let goes_by_rows = insert.on_conflict_clause().is_some() && !insert.cols().is_empty();
            return unnested(select, position?)
                .filter(|_| has_keys && (goes_by_rows || !self.returns_some(insert)))
                .map(|_| RowSource::Arrays);
        }
        let key = |row: Node<'_>| {
            let items = row.as_node_list().filter(|items| !items.iter().any(is_star))?;
            let item = position.and_then(|at| items.get(at));
            let key = item.and_then(|value| self.values.key(value, table.key_type, Origin::Inserted));
            Some(key.map(|key| key.or_null(is_nullable)))
        };
        let keys = rows.iter().map(key).collect::<Option<_>>();
        keys.filter(|_| has_only_rows(select)).map(RowSource::Values)
    }

    /// Whether its `ON CONFLICT` or a trigger may leave rows out, and it returns the others.
    fn returns_some(&self, insert: &InsertStmt) -> bool {
        let table = insert.relation().and_then(|relation| relation.relname());
        let may_skip = Conflict::of(insert).is_some_and(|conflict| conflict.skips)
            || table.is_some_and(|name| self.tables.skipping.contains(name));
        may_skip && insert.returning_clause().is_some()
    }

    /// Whether no value comes from a query, or from a function that needs a certain shard.
    fn reads_nothing(&self, statement: Node<'_>) -> bool {
        let root = match statement {
            Node::CopyStmt(copy) => copy.where_clause(),
            _ => statement,
        };
        let may_read = |name| self.tables.arguments.contains_key(name) || self.tables.calls.contains_key(name);
        nodes(root, |_| true).all(|node| match node {
            Node::SubLink(_) => false,
            Node::FuncCall(call) => !may_read(function_name(call)),
            _ => true,
        })
    }
}

/// Whether a query gives the rows of its `FROM`, in their order.
fn keeps_rows(select: &SelectStmt) -> bool {
    let mut sorted = select.sort_clause().iter();
    matches!(select.where_clause(), Node::None)
        && !has_limit(select)
        && select.group_clause().is_empty()
        && select.distinct_clause().is_empty()
        && sorted.all(|by| bare_column(by.node()) == Some("sen_counter"))
}

fn has_only_rows(values: &SelectStmt) -> bool {
    values.sort_clause().is_empty() && values.with_clause().is_none() && !has_limit(values)
}
