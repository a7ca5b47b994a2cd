//! Which tables the conditions of one `FROM` restrict to shard keys.

use std::ops::Range;
use std::ptr;

use pg_raw_parse::Node;
use pg_raw_parse::nodes::A_Expr;
use pg_raw_parse::raw::{A_Expr_Kind, BoolExprType};

use super::items::{Item, Scope};
use super::{KeyRestrictions, Level, STEPS_MAX};
use crate::tree::{conjuncts, equal_sides, is_equal_sign};
use crate::{By, Key, KeyType, Origin, are_colocated};

/// A column whose values lead to shards, and how these are read.
type Column<'c> = (&'c str, KeyType);

/// A `WHERE`, or the condition of a join.
pub(super) struct Condition<'a> {
    conjuncts: Vec<Node<'a>>,
    /// The conjuncts that equate two columns, and the pairs of `USING`.
    pub(super) equalities: Vec<[Side<'a>; 2]>,
    /// The items that the condition can name.
    seen: Range<usize>,
    /// The items whose rows the condition removes.
    restricted: Range<usize>,
}

pub(super) enum Side<'a> {
    Column(Node<'a>),
    /// A column that the enclosing query names.
    Outer(Node<'a>),
    /// This column of whichever of these items has it.
    Using(Vec<usize>, &'a str),
}

impl<'a> Condition<'a> {
    pub(super) fn of(condition: Node<'a>, seen: Range<usize>, restricted: Range<usize>) -> Self {
        let conjuncts = conjuncts(condition);
        let equalities = conjuncts.iter().filter_map(|conjunct| equal_sides(*conjunct));
        let of_columns = equalities.filter(|sides| sides.iter().all(|side| matches!(side, Node::ColumnRef(_))));
        Condition {
            equalities: of_columns.map(|sides| sides.map(Side::Column)).collect(),
            conjuncts,
            seen,
            restricted,
        }
    }
}

impl<'a> KeyRestrictions<'a> {
    /// Restricts tables to shard keys until no more can be.
    pub(super) fn solve(&mut self, level: &Level<'a>, outer: &Scope<'_, 'a>) {
        let mut has_grown = !self.tables.has_own_equality;
        while std::mem::take(&mut has_grown) {
            for condition in level.conditions.iter().rev() {
                let scope = outer.inner(&level.items[condition.seen.clone()]);
                for item in &level.items[condition.restricted.clone()] {
                    if !self.may_go_on() {
                        return;
                    }
                    let Some(table) = item.table.filter(|_| !item.is_key_restricted.get()) else {
                        continue;
                    };
                    let keys = match self.is_joined(item, condition, level, [&scope, outer]) {
                        true => Some(Vec::new()),
                        false => {
                            let key = (&*table.sharded.key, table.sharded.key_type);
                            self.keys_of((item, key), &condition.conjuncts, &scope)
                        }
                    };
                    if let Some(keys) = keys {
                        self.keys.extend(keys);
                        self.key_restricted.insert(table.relation);
                        item.is_key_restricted.set(true);
                        has_grown = true;
                    }
                }
            }
        }
    }

    /// Restricts one more table, by a condition whose rows a server can find. Returns false if there is none.
    pub(super) fn seek(&mut self, level: &Level<'a>, outer: &Scope<'_, 'a>) -> bool {
        let (tables, seeks) = (self.tables, self.seeking.is_some() && !self.tables.has_own_equality);
        for condition in level.conditions.iter().rev().filter(|_| seeks) {
            let scope = outer.inner(&level.items[condition.seen.clone()]);
            for item in &level.items[condition.restricted.clone()] {
                let Some(table) = item.table.filter(|_| !item.is_key_restricted.get()) else {
                    continue;
                };
                let named = table.relation.relname().and_then(|name| tables.locators.get(name));
                let mut locators = named.into_iter().flatten();
                let found = locators.find_map(|locator| match &locator.by {
                    _ if Some(&*locator.schema) != table.schema => None,
                    By::Policy => Some((locator, Vec::new())),
                    By::UniqueKey(column, of_type) | By::ForeignKey(column, of_type) => {
                        let keys = self.keys_of((item, (column, *of_type)), &condition.conjuncts, &scope);
                        keys.filter(|keys| !keys.is_empty()).map(|keys| (locator, keys))
                    }
                });
                if let Some(((locator, keys), seeking)) = found.zip(self.seeking.as_mut()) {
                    seeking.add(locator, keys, item.is_taken);
                    self.key_restricted.insert(table.relation);
                    item.is_key_restricted.set(true);
                    return true;
                }
            }
        }
        false
    }

    fn may_go_on(&mut self) -> bool {
        self.steps += 1;
        self.steps < STEPS_MAX
    }

    /// The values of the first conjunct that allows the item's column only some values.
    fn keys_of(
        &mut self,
        column: (&Item<'a>, Column<'_>),
        all: &[Node<'a>],
        scope: &Scope<'_, 'a>,
    ) -> Option<Vec<Key>> {
        all.iter().find_map(|conjunct| match conjunct {
            _ if !self.may_go_on() => None,
            Node::A_Expr(comparison) if is_equal_sign(comparison.name()) => self.compared(column, comparison, scope),
            Node::BoolExpr(joined) if joined.boolop == BoolExprType::OR_EXPR => {
                let of_arm = |arm| self.deeper(|this| this.keys_of(column, &conjuncts(arm), scope));
                Some(joined.args().iter().map(of_arm).collect::<Option<Vec<_>>>()?.concat())
            }
            _ => None,
        })
    }

    fn compared(
        &self,
        (item, (column, key_type)): (&Item<'a>, Column<'_>),
        comparison: &A_Expr,
        scope: &Scope<'_, 'a>,
    ) -> Option<Vec<Key>> {
        let (left, right) = (comparison.lexpr(), comparison.rexpr());
        let is_key = |node| item.is_meant(column, node, scope);
        let key = |node| self.values.key(node, key_type, Origin::Compared);
        match comparison.kind {
            A_Expr_Kind::AEXPR_OP if is_key(left) => Some(vec![key(right)?]),
            A_Expr_Kind::AEXPR_OP if is_key(right) => Some(vec![key(left)?]),
            A_Expr_Kind::AEXPR_IN if is_key(left) => {
                let is_null = |element: &Node<'_>| matches!(element, Node::A_Const(constant) if constant.isnull);
                right
                    .as_node_list()?
                    .iter()
                    .filter(|element| !is_null(element))
                    .map(key)
                    .collect()
            }
            A_Expr_Kind::AEXPR_OP_ANY if is_key(left) => self.values.array(right, key_type),
            _ => None,
        }
    }

    /// Whether a condition joins the item with a restricted table, by their shard keys or along a foreign key.
    fn is_joined(
        &mut self,
        item: &Item<'a>,
        condition: &Condition<'a>,
        level: &Level<'a>,
        [scope, outer]: [&Scope<'_, 'a>; 2],
    ) -> bool {
        let is_column = |side: &Side<'a>, item: &Item<'a>, column: &str| match side {
            Side::Column(node) => item.is_meant(column, *node, scope),
            Side::Outer(node) => item.is_meant(column, *node, outer),
            Side::Using(items, name) => *name == column && items.iter().any(|at| ptr::eq(&level.items[*at], item)),
        };
        let (tables, others) = (self.tables, scope.levels().flat_map(|level| level.relations));
        others.filter(|other| other.is_key_restricted.get()).any(|other| {
            let are_equal = |own: &str, its: &str| {
                condition.equalities.iter().any(|[left, right]| {
                    let joins = |one, another| is_column(one, item, own) && is_column(another, other, its);
                    self.may_go_on() && (joins(left, right) || joins(right, left))
                })
            };
            let both = item.table.zip(other.table);
            both.is_some_and(|(own, its)| are_colocated(tables, [&own, &its], are_equal))
        })
    }
}
