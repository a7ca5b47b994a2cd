//! Finds the sharded tables whose other keys cannot change a statement's result.
//!
//! `key = value` restricts a table to a shard key, wherever the condition removes that table's rows. So does a join that
//! co-locates it with a restricted table. What this file does not reach stays unrestricted.

mod conditions;
mod items;
mod semi_joins;

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::ptr;

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{Alias, InsertStmt, JoinExpr, MergeStmt, RangeVar, SelectStmt, WithClause};

use crate::inserted::{inserted_keys, key_position, plain_values};
use crate::keys::Values;
use crate::located::Seeking;
use crate::tables::Resolved;
use crate::tree::{children, covers, inserted_position, wants_unmatched_targets, with_clause};
use crate::{By, JoinSide, Key, Locator, Sharded, Tables, Usage};
use conditions::{Condition, Side};
use items::{Item, Scope, Table};

/// Queries, joins and `OR` that nest deeper are not looked at.
const DEPTH_MAX: usize = 64;
/// How many comparisons of a name one text may cost.
const STEPS_MAX: usize = 200_000;

/// What the conditions of one statement prove.
pub(crate) struct KeyRestrictions<'a> {
    tables: &'a Tables,
    values: &'a Values<'a>,
    depth: usize,
    steps: usize,
    /// The subqueries of `IN` that have not been looked at yet.
    semi_joins: HashMap<*const SelectStmt, [Side<'a>; 2]>,
    pub(crate) keys: Vec<Key>,
    pub(crate) key_restricted: HashSet<*const RangeVar>,
    /// The names that are `WITH` queries.
    pub(crate) queries: HashSet<*const RangeVar>,
    /// The targets of an `INSERT` without a plain key. With true, it can only add rows, which the guard sees.
    pub(crate) inserted: Vec<(*const RangeVar, bool)>,
    /// With this, a table is also restricted by a condition whose rows a server can find.
    pub(crate) seeking: Option<Seeking>,
}

/// One `FROM`, with the target of a write.
#[derive(Default)]
struct Level<'a> {
    items: Vec<Item<'a>>,
    conditions: Vec<Condition<'a>>,
    /// Each subquery, with the number of items that it can name.
    subqueries: Vec<(Node<'a>, usize)>,
    /// Expressions within `FROM`. Their subqueries are joined with no column outside.
    expressions: Vec<Node<'a>>,
}

impl<'a> KeyRestrictions<'a> {
    pub(crate) fn of(
        statement: Node<'a>,
        tables: &'a Tables,
        values: &'a Values<'a>,
        seeking: Option<Seeking>,
    ) -> Self {
        let mut restrictions = KeyRestrictions {
            tables,
            values,
            depth: 0,
            steps: 0,
            semi_joins: HashMap::new(),
            keys: Vec::new(),
            key_restricted: HashSet::new(),
            queries: HashSet::new(),
            inserted: Vec::new(),
            seeking,
        };
        restrictions.query(statement, &Scope::default());
        restrictions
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
        let Some(with) = with_clause(query) else { return };
        self.deeper(|this| {
            let queries = with.map(|with| this.with(with, outer)).unwrap_or_default();
            let outer = outer.with(&queries);
            let level = this.level(query, &outer);
            this.solve(&level, &outer);
            while this.seek(&level, &outer) {
                this.solve(&level, &outer);
            }
            for (subquery, seen) in &level.subqueries {
                this.query(*subquery, &outer.inner(&level.items[..*seen]));
            }
            let unknown = [Item::new(None, None)];
            this.sublinks(level.expressions.clone(), &outer.inner(&unknown));
            this.sublinks(children(query), &outer.inner(&level.items));
        });
    }

    fn with(&mut self, with: &'a WithClause, outer: &Scope<'_, 'a>) -> Vec<(&'a str, ())> {
        let names = Vec::from_iter(with.ctes().iter().map(|cte| (cte.ctename().unwrap_or_default(), ())));
        for (at, cte) in with.ctes().iter().enumerate() {
            self.query(cte.ctequery(), &outer.within(with, &names, at));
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
        if let Some(seeking) = &mut self.seeking {
            seeking.writes |= !matches!(query, Node::SelectStmt(_));
            // It acts on a row's absence too.
            if matches!(query, Node::MergeStmt(_)) {
                seeking.usage = Usage::Reads;
            }
        }
        let (target, from, condition) = match query {
            Node::SelectStmt(select) => {
                let sides = [select.larg(), select.rarg()].into_iter().flatten();
                level.subqueries.extend(sides.map(|side| (Node::SelectStmt(side), 0)));
                (None, select.from_clause(), select.where_clause())
            }
            Node::UpdateStmt(update) => (update.relation(), update.from_clause(), update.where_clause()),
            Node::DeleteStmt(delete) => (delete.relation(), delete.using_clause(), delete.where_clause()),
            Node::InsertStmt(insert) => return self.insert(insert),
            Node::MergeStmt(merge) => return self.merge(merge, outer),
            _ => return level,
        };
        level.items.extend(target.map(|relation| self.item(relation)));
        for node in from {
            self.from(node, &mut level, outer);
        }
        for (at, item) in level.items.iter_mut().enumerate() {
            item.is_taken = match query {
                Node::SelectStmt(select) => select.locking_clause().iter().any(|clause| covers(clause, item.name)),
                _ => at == 0,
            };
        }
        let all = 0..level.items.len();
        self.semi_joins.extend(semi_joins::of(condition));
        let mut condition = Condition::of(condition, all.clone(), all);
        if let Node::SelectStmt(select) = query {
            condition
                .equalities
                .extend(self.semi_joins.remove(&ptr::from_ref(select)));
        }
        level.conditions.push(condition);
        level
    }

    fn item(&self, relation: &'a RangeVar) -> Item<'a> {
        let name = relation.alias().map_or(relation.relname(), Alias::aliasname);
        let has_own_names = relation.alias().is_none_or(|alias| alias.colnames().is_empty());
        let table = match self.tables.meaning(relation) {
            Resolved::Sharded(sharded, schema) if has_own_names => Some(Table {
                relation,
                sharded,
                schema,
            }),
            Resolved::Sharded(..)
            | Resolved::NoRows
            | Resolved::Main
            | Resolved::Reference
            | Resolved::Tenant
            | Resolved::Several => None,
        };
        Item::new(name, table)
    }

    fn from(&mut self, node: Node<'a>, level: &mut Level<'a>, outer: &Scope<'_, 'a>) {
        let other = |alias: Option<&'a Alias>| Item::new(alias.and_then(Alias::aliasname), None);
        let item = match node {
            Node::RangeVar(relation) if outer.cte(relation).is_some() => {
                self.queries.insert(relation);
                Item::new(self.item(relation).name, None)
            }
            Node::RangeVar(relation) => self.item(relation),
            Node::RangeSubselect(subquery) => {
                let seen = if subquery.lateral { level.items.len() } else { 0 };
                level.subqueries.push((subquery.subquery(), seen));
                other(subquery.alias())
            }
            Node::RangeFunction(function) => {
                level.expressions.push(Node::NodeList(function.functions()));
                other(function.alias())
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
        let items_of = |[has_left, has_right]: [bool; 2]| {
            let first = if has_left { start } else { middle };
            first..if has_right { both.end } else { middle }
        };
        let restricted = items_of(JoinSide::both(join).map(|side| side.is_restricted));
        let replaced = items_of(JoinSide::both(join).map(|side| side.is_nullable));
        let mut condition = Condition::of(join.quals(), both.clone(), restricted);
        for column in join.using_clause().iter().filter_map(|name| name.sval()) {
            let side = |items: &Range<usize>| {
                let showing = items.clone().filter(|at| level.items[*at].shows(column));
                Side::Using(showing.collect(), column)
            };
            condition.equalities.push([side(&left), side(&right)]);
            for item in &mut level.items[replaced.clone()] {
                item.merged.push(column);
            }
        }
        for item in &mut level.items[both] {
            item.is_natural |= join.is_natural;
        }
        level.conditions.push(condition);
        level.expressions.push(join.quals());
        let alias = join.join_using_alias().and_then(Alias::aliasname);
        level.items.extend(alias.map(|name| Item::new(Some(name), None)));
    }

    /// `MERGE` joins its target as the nullable side, unless it wants the rows without a source.
    fn merge(&mut self, merge: &'a MergeStmt, outer: &Scope<'_, 'a>) -> Level<'a> {
        let mut level = Level::default();
        self.from(merge.source_relation(), &mut level, outer);
        let source = level.items.len();
        level.items.extend(merge.relation().map(|relation| self.item(relation)));
        if !wants_unmatched_targets(merge) {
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
        level
            .items
            .extend(insert.relation().map(|relation| self.item(relation)));
        let Some(Table { relation, sharded, .. }) = level.items.first().and_then(|item| item.table) else {
            return level;
        };
        let Node::SelectStmt(rows) = insert.select_stmt() else {
            self.inserted.push((relation, false));
            return level;
        };
        let names_key = key_position(insert, sharded, self.tables).is_some();
        let is_restricted = match inserted_keys(insert, sharded, self.tables, self.values) {
            Some(keys) if sharded.is_child() => self.seek_parents(relation, sharded, keys),
            Some(keys) => {
                self.keys.extend(keys);
                true
            }
            None => !names_key && self.seek_referred(relation, insert).is_some(),
        };
        if is_restricted {
            self.key_restricted.insert(ptr::from_ref(relation));
            level.items[0].is_key_restricted.set(true);
        } else {
            let only_adds = names_key && rows.values_lists().is_empty() && insert.on_conflict_clause().is_none();
            self.inserted.push((relation, only_adds));
        }
        level
    }

    /// A trigger may fill the shard key from a row that the new one refers to. Any foreign key leads to that row's cell,
    /// unless its parameter is NULL.
    fn seek_referred(&mut self, relation: &RangeVar, insert: &InsertStmt) -> Option<()> {
        let name = relation
            .relname()
            .filter(|name| self.tables.early_code.contains(*name))?;
        let (Resolved::Sharded(_, Some(schema)), None) = (self.tables.meaning(relation), insert.on_conflict_clause())
        else {
            return None;
        };
        let locators = self.tables.locators.get(name)?.iter().filter(|it| it.schema == *schema);
        let referred = Vec::from_iter(locators.filter_map(|locator| {
            let By::ForeignKey(column, of_type) = &locator.by else {
                return None;
            };
            let keys = plain_values(insert, inserted_position(insert, column, None)?, *of_type, self.values)?;
            (!keys.is_empty()).then_some((locator, keys))
        }));
        let seeking = self.seeking.as_mut().filter(|_| !referred.is_empty())?;
        for (locator, keys) in referred {
            seeking.add(locator, keys, true);
        }
        Some(())
    }

    /// Returns whether a server can find the parents of a child's new rows.
    fn seek_parents(&mut self, relation: &RangeVar, child: &Sharded, keys: Vec<Key>) -> bool {
        let (column, tables) = (self.tables.key_column(relation, child), self.tables);
        let is_followed = |locator: &&Locator| {
            matches!(&locator.by, By::ForeignKey(own, _) if own == column)
                && relation.schemaname().is_none_or(|schema| schema == locator.schema)
        };
        let locators = relation.relname().and_then(|name| tables.locators.get(name));
        let found = locators.into_iter().flatten().find(is_followed);
        let found = found.filter(|_| !keys.is_empty()).zip(self.seeking.as_mut());
        found
            .map(|(locator, seeking)| seeking.add(locator, keys, true))
            .is_some()
    }
}
