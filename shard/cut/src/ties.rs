//! Finds the sharded tables whose other keys cannot change a statement's result.
//!
//! `key = value` is never true for a row with another key, nor for the NULLs that an outer join puts in its place. So it ties a
//! table wherever it removes that table's rows: in `WHERE`, in an inner join, and on the nullable side of an outer join. After
//! that the table's key is such a value too. What this file does not reach stays untied.

mod conditions;

use std::collections::HashSet;
use std::ops::Range;
use std::ptr;

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{Alias, InsertStmt, JoinExpr, MergeStmt, RangeVar, SelectStmt, WithClause};
use pg_raw_parse::raw::{JoinType, MergeMatchKind};

use crate::keys::Values;
use crate::names::children;
use crate::scope::{Item, Name, Scope, Table};
use crate::tables::Meaning;
use crate::{Key, Origin, Sharded, Tables};
use conditions::{Condition, Side};

/// Queries, joins and `OR` that nest deeper are not looked at.
const DEPTH_MAX: usize = 64;
/// How many comparisons of a name one text may cost.
const STEPS_MAX: usize = 200_000;

/// What the conditions of one statement prove.
pub(crate) struct Ties<'a> {
    tables: &'a Tables,
    values: &'a Values<'a>,
    depth: usize,
    steps: usize,
    pub(crate) keys: Vec<Key>,
    pub(crate) tied: HashSet<*const RangeVar>,
    /// The names that are `WITH` queries.
    pub(crate) queries: HashSet<*const RangeVar>,
    /// The targets of an `INSERT` without a plain key. With true, it can only add rows, which the guard sees.
    pub(crate) inserted: Vec<(*const RangeVar, bool)>,
}

/// One `FROM`, with the target of a write.
#[derive(Default)]
struct Level<'a> {
    items: Vec<Item<'a>>,
    conditions: Vec<Condition<'a>>,
    /// Each with the number of items that it can name.
    subqueries: Vec<(Node<'a>, usize)>,
    /// Expressions within `FROM`. Their subqueries are tied to no column outside.
    expressions: Vec<Node<'a>>,
}

impl<'a> Ties<'a> {
    pub(crate) fn of(statement: Node<'a>, tables: &'a Tables, values: &'a Values<'a>) -> Self {
        let mut ties = Ties {
            tables,
            values,
            depth: 0,
            steps: 0,
            keys: Vec::new(),
            tied: HashSet::new(),
            queries: HashSet::new(),
            inserted: Vec::new(),
        };
        ties.query(statement, &Scope::default());
        ties
    }

    fn deeper<T: Default>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        if self.depth == DEPTH_MAX {
            return T::default();
        }
        self.depth += 1;
        let done = work(self);
        self.depth -= 1;
        done
    }

    fn query(&mut self, query: Node<'a>, outer: &Scope<'_, 'a>) {
        let with = match query {
            Node::SelectStmt(it) => it.with_clause(),
            Node::InsertStmt(it) => it.with_clause(),
            Node::UpdateStmt(it) => it.with_clause(),
            Node::DeleteStmt(it) => it.with_clause(),
            Node::MergeStmt(it) => it.with_clause(),
            _ => return,
        };
        self.deeper(|this| {
            let queries = with.map(|with| this.with(with, outer)).unwrap_or_default();
            let outer = Scope {
                queries: &queries,
                ..outer.inner(&[])
            };
            let level = this.level(query, &outer);
            this.solve(&level, &outer);
            for (subquery, seen) in &level.subqueries {
                this.query(*subquery, &outer.inner(&level.items[..*seen]));
            }
            let unknown = [Item::new(Name::Unknown, None)];
            this.sublinks(level.expressions.clone(), &outer.inner(&unknown));
            this.sublinks(children(query), &outer.inner(&level.items));
        });
    }

    fn with(&mut self, with: &'a WithClause, outer: &Scope<'_, 'a>) -> Vec<&'a str> {
        let names = Vec::from_iter(with.ctes().iter().map(|it| it.ctename().unwrap_or_default()));
        for (at, query) in with.ctes().iter().enumerate() {
            let scope = Scope {
                queries: if with.recursive { &names } else { &names[..at] },
                ..outer.inner(&[])
            };
            self.query(query.ctequery(), &scope);
        }
        names
    }

    /// Follows the subqueries of expressions, and of no `FROM`.
    fn sublinks(&mut self, mut open: Vec<Node<'a>>, scope: &Scope<'_, 'a>) {
        while let Some(node) = open.pop() {
            match node {
                Node::SubLink(link) => {
                    self.query(link.subselect(), scope);
                    open.push(link.testexpr());
                }
                Node::SelectStmt(_)
                | Node::WithClause(_)
                | Node::JoinExpr(_)
                | Node::RangeSubselect(_)
                | Node::RangeFunction(_)
                | Node::RangeTableFunc(_)
                | Node::RangeTableSample(_)
                | Node::JsonTable(_) => {}
                _ => open.extend(children(node)),
            }
        }
    }

    fn level(&mut self, query: Node<'a>, outer: &Scope<'_, 'a>) -> Level<'a> {
        let mut level = Level::default();
        let (target, from, condition) = match query {
            Node::SelectStmt(it) => {
                let sides = [it.larg(), it.rarg()].into_iter().flatten();
                level.subqueries.extend(sides.map(|it| (Node::SelectStmt(it), 0)));
                (None, it.from_clause(), it.where_clause())
            }
            Node::UpdateStmt(it) => (it.relation(), it.from_clause(), it.where_clause()),
            Node::DeleteStmt(it) => (it.relation(), it.using_clause(), it.where_clause()),
            Node::InsertStmt(it) => return self.insert(it),
            Node::MergeStmt(it) => return self.merge(it, outer),
            _ => return level,
        };
        level.items.extend(target.map(|it| self.item(it)));
        from.iter().for_each(|it| self.from(it, &mut level, outer));
        let all = 0..level.items.len();
        level.conditions.push(Condition::of(condition, all.clone(), all));
        level
    }

    fn item(&self, relation: &'a RangeVar) -> Item<'a> {
        let name = relation.alias().map_or(relation.relname(), Alias::aliasname);
        let has_own_names = relation.alias().is_none_or(|it| it.colnames().is_empty());
        let table = match self.tables.meaning(relation) {
            Meaning::Sharded(sharded, schema) if has_own_names => Some(Table {
                relation,
                sharded,
                schema,
            }),
            Meaning::Sharded(..)
            | Meaning::NoRows
            | Meaning::Main
            | Meaning::Reference
            | Meaning::Tenant
            | Meaning::Several => None,
        };
        Item::new(name.map_or(Name::Unknown, Name::Is), table)
    }

    fn from(&mut self, node: Node<'a>, level: &mut Level<'a>, outer: &Scope<'_, 'a>) {
        let other = |alias: Option<&'a Alias>| {
            Item::new(alias.and_then(Alias::aliasname).map_or(Name::Unknown, Name::Is), None)
        };
        let item = match node {
            Node::RangeVar(relation) if outer.is_query(relation) => {
                self.queries.insert(relation);
                Item::new(self.item(relation).name, None)
            }
            Node::RangeVar(relation) => self.item(relation),
            Node::RangeSubselect(it) => {
                let seen = if it.lateral { level.items.len() } else { 0 };
                level.subqueries.push((it.subquery(), seen));
                other(it.alias())
            }
            Node::RangeFunction(it) => {
                level.expressions.push(Node::NodeList(it.functions()));
                other(it.alias())
            }
            // A name for the join would hide the names within it.
            Node::JoinExpr(join) if join.alias().is_none() && self.depth < DEPTH_MAX => {
                return self.deeper(|this| this.join(join, level, outer));
            }
            _ => other(None),
        };
        level.items.push(item);
    }

    fn join(&mut self, join: &'a JoinExpr, level: &mut Level<'a>, outer: &Scope<'_, 'a>) {
        let start = level.items.len();
        self.from(join.larg(), level, outer);
        let middle = level.items.len();
        self.from(join.rarg(), level, outer);
        let (left, right, both) = (start..middle, middle..level.items.len(), start..level.items.len());
        let (restricted, replaced) = match join.jointype {
            JoinType::JOIN_INNER => (both.clone(), 0..0),
            JoinType::JOIN_LEFT => (right.clone(), right.clone()),
            JoinType::JOIN_RIGHT => (left.clone(), left.clone()),
            _ => (0..0, both.clone()),
        };
        let mut condition = Condition::of(join.quals(), both.clone(), restricted);
        for column in join.using_clause().iter().filter_map(|it| it.sval()) {
            let side = |items: &Range<usize>| {
                let showing = items.clone().filter(|at| level.items[*at].shows(column));
                Side::Using(showing.collect(), column)
            };
            condition.equalities.push([side(&left), side(&right)]);
            level.items[replaced.clone()]
                .iter_mut()
                .for_each(|it| it.merged.push(column));
        }
        level.items[both]
            .iter_mut()
            .for_each(|it| it.is_natural |= join.is_natural);
        level.conditions.push(condition);
        level.expressions.push(join.quals());
        let alias = join.join_using_alias().and_then(Alias::aliasname);
        level.items.extend(alias.map(|name| Item::new(Name::Is(name), None)));
    }

    /// It joins its target as the nullable side, unless it wants the rows without a source.
    fn merge(&mut self, merge: &'a MergeStmt, outer: &Scope<'_, 'a>) -> Level<'a> {
        let mut level = Level::default();
        self.from(merge.source_relation(), &mut level, outer);
        let source = level.items.len();
        level.items.extend(merge.relation().map(|it| self.item(it)));
        let mut kinds = merge.merge_when_clauses().iter().map(|it| it.match_kind);
        if kinds.all(|it| it != MergeMatchKind::MERGE_WHEN_NOT_MATCHED_BY_SOURCE) {
            let end = level.items.len();
            level
                .conditions
                .push(Condition::of(merge.join_condition(), 0..end, source..end));
        }
        level
    }

    fn insert(&mut self, insert: &'a InsertStmt) -> Level<'a> {
        let mut level = Level::default();
        level.subqueries.push((insert.select_stmt(), 0));
        level.items.extend(insert.relation().map(|it| self.item(it)));
        let Some(Table { relation, sharded, .. }) = level.items.first().and_then(|it| it.table) else {
            return level;
        };
        let (Node::SelectStmt(rows), Some(position)) = (insert.select_stmt(), key_position(insert, sharded)) else {
            self.inserted.push((relation, false));
            return level;
        };
        let key = |value: Option<Node<'_>>| self.values.key(value?, sharded.key_type, Origin::Inserted);
        let keys = match (unnested(rows, position), listed(rows, position)) {
            (Some(array), _) => self.values.array(array, sharded.key_type),
            (None, Some(it)) => column(it.rows, it.position).into_iter().map(key).collect(),
            (None, None) => column(rows, position).into_iter().map(key).collect(),
        };
        if let Some(keys) = keys {
            self.keys.extend(keys);
            self.tied.insert(ptr::from_ref(relation));
            level.items[0].is_tied.set(true);
        } else {
            let only_adds = rows.values_lists().is_empty() && insert.on_conflict_clause().is_none();
            self.inserted.push((relation, only_adds));
        }
        level
    }
}

/// The place of the shard key among the columns of an `INSERT`.
pub(crate) fn key_position(insert: &InsertStmt, table: &Sharded) -> Option<usize> {
    let is_key = |it| matches!(it, Node::ResTarget(column) if column.name() == Some(&table.key));
    match insert.cols().is_empty() {
        true => Some(table.position),
        false => insert.cols().iter().position(is_key),
    }
}

/// The expression of one column in each row. `None` where a `*` or a set operation hides it.
pub(crate) fn column(rows: &SelectStmt, position: usize) -> Vec<Option<Node<'_>>> {
    fn nth<'a>(row: impl Iterator<Item = Node<'a>>, position: usize) -> Option<Node<'a>> {
        let is_star = |node: &Node<'_>| match node {
            Node::ColumnRef(it) => matches!(it.fields().iter().next_back(), Some(Node::A_Star(_))),
            _ => matches!(node, Node::A_Indirection(_)),
        };
        row.take_while(|it| !is_star(it)).nth(position)
    }
    match rows.values_lists().is_empty() {
        true => vec![nth(rows.target_list().iter().map(|it| it.val()), position)],
        false => Vec::from_iter(
            rows.values_lists()
                .iter()
                .map(|row| nth(row.as_node_list()?.iter(), position)),
        ),
    }
}

/// The array behind one column of `SELECT * FROM unnest(…)`. Django inserts many rows in that way.
pub(crate) fn unnested(rows: &SelectStmt, position: usize) -> Option<Node<'_>> {
    let (Node::ColumnRef(all), Node::RangeFunction(from)) =
        (rows.target_list().first()?.val(), rows.from_clause().first()?)
    else {
        return None;
    };
    let Node::FuncCall(call) = from.functions().first()?.as_node_list()?.first()? else {
        return None;
    };
    let is_unnest = call.funcname().iter().map(Node::as_str).eq([Some("unnest")]);
    let is_all = matches!(all.fields().first(), Some(Node::A_Star(_))) && rows.from_clause().len() == 1;
    call.args().get(position).filter(|_| is_unnest && is_all)
}

/// A column of a `VALUES` in `FROM`.
pub(crate) struct Listed<'a> {
    pub(crate) rows: &'a SelectStmt,
    pub(crate) name: &'a str,
    position: usize,
}

/// The name of a column that stands alone, or in a cast.
pub(crate) fn bare_column(target: Node<'_>) -> Option<&str> {
    match target {
        Node::TypeCast(it) if !matches!(it.arg(), Node::TypeCast(_)) => bare_column(it.arg()),
        Node::ColumnRef(it) if it.fields().len() == 1 => it.fields().first()?.as_str(),
        _ => None,
    }
}

/// What is behind one column of `SELECT a::int, … FROM (VALUES …) AS v (a, …)`. SQLAlchemy inserts many rows in that way. If a cast
/// changes a key, the guard of the cell refuses its row.
pub(crate) fn listed(select: &SelectStmt, position: usize) -> Option<Listed<'_>> {
    let (Node::RangeSubselect(from), 1) = (select.from_clause().first()?, select.from_clause().len()) else {
        return None;
    };
    let Node::SelectStmt(rows) = from.subquery() else {
        return None;
    };
    let name = bare_column(column(select, position).pop()??).filter(|_| !rows.values_lists().is_empty())?;
    let position = from
        .alias()?
        .colnames()
        .iter()
        .position(|it| it.as_str() == Some(name))?;
    Some(Listed { rows, name, position })
}
