//! What the conditions of one `FROM` tie.

use std::ops::Range;
use std::ptr;

use pg_raw_parse::Node;
use pg_raw_parse::nodes::A_Expr;
use pg_raw_parse::raw::{A_Expr_Kind as Kind, BoolExprType};

use super::{Level, STEPS_MAX, Ties};
use crate::scope::{Item, Scope, Table};
use crate::{Key, Origin};

/// A `WHERE`, or the condition of a join.
pub(super) struct Condition<'a> {
    conjuncts: Vec<Node<'a>>,
    /// Those between two columns.
    pub(super) equalities: Vec<[Side<'a>; 2]>,
    /// The items that it can name.
    seen: Range<usize>,
    /// The items whose rows it removes.
    restricted: Range<usize>,
}

pub(super) enum Side<'a> {
    Column(Node<'a>),
    /// This column of whichever of these items has it.
    Using(Vec<usize>, &'a str),
}

impl<'a> Condition<'a> {
    pub(super) fn of(condition: Node<'a>, seen: Range<usize>, restricted: Range<usize>) -> Self {
        let conjuncts = conjuncts(condition);
        let equality = |node: &Node<'a>| match node {
            Node::A_Expr(it) if it.kind == Kind::AEXPR_OP && is_equality(it) => {
                let sides = [it.lexpr(), it.rexpr()];
                let are_columns = sides.iter().all(|it| matches!(it, Node::ColumnRef(_)));
                are_columns.then(|| sides.map(Side::Column))
            }
            _ => None,
        };
        Condition {
            equalities: conjuncts.iter().filter_map(equality).collect(),
            conjuncts,
            seen,
            restricted,
        }
    }
}

fn conjuncts(condition: Node<'_>) -> Vec<Node<'_>> {
    let (mut open, mut all) = (vec![condition], Vec::new());
    while let Some(node) = open.pop() {
        match node {
            Node::BoolExpr(it) if it.boolop == BoolExprType::AND_EXPR => open.extend(it.args().iter().rev()),
            _ => all.push(node),
        }
    }
    all
}

fn is_equality(comparison: &A_Expr) -> bool {
    let name = Vec::from_iter(comparison.name().iter().filter_map(Node::as_str));
    matches!(name[..], ["="] | ["pg_catalog", "="])
}

impl<'a> Ties<'a> {
    /// Ties tables until no more can be.
    pub(super) fn solve(&mut self, level: &Level<'a>, outer: &Scope<'_, 'a>) {
        let mut has_grown = !self.tables.has_own_equality;
        while std::mem::take(&mut has_grown) {
            for condition in level.conditions.iter().rev() {
                let scope = outer.inner(&level.items[condition.seen.clone()]);
                for item in &level.items[condition.restricted.clone()] {
                    if !self.may_go_on() {
                        return;
                    }
                    let Some(table) = item.table.filter(|_| !item.is_tied.get()) else {
                        continue;
                    };
                    let keys = match self.is_joined(item, condition, level, &scope) {
                        true => Some(Vec::new()),
                        false => self.keys_of(item, &condition.conjuncts, &scope),
                    };
                    if let Some(keys) = keys {
                        self.keys.extend(keys);
                        self.tied.insert(table.relation);
                        item.is_tied.set(true);
                        has_grown = true;
                    }
                }
            }
        }
    }

    fn may_go_on(&mut self) -> bool {
        self.steps += 1;
        self.steps < STEPS_MAX
    }

    /// The values of the first conjunct that allows the item only some keys.
    fn keys_of(&mut self, item: &Item<'a>, all: &[Node<'a>], scope: &Scope<'_, 'a>) -> Option<Vec<Key>> {
        all.iter().find_map(|conjunct| match conjunct {
            _ if !self.may_go_on() => None,
            Node::A_Expr(it) if is_equality(it) => self.compared(item, it, scope),
            Node::BoolExpr(it) if it.boolop == BoolExprType::OR_EXPR => {
                let of_arm = |arm| self.deeper(|this| this.keys_of(item, &conjuncts(arm), scope));
                Some(it.args().iter().map(of_arm).collect::<Option<Vec<_>>>()?.concat())
            }
            _ => None,
        })
    }

    fn compared(&self, item: &Item<'a>, comparison: &A_Expr, scope: &Scope<'_, 'a>) -> Option<Vec<Key>> {
        let (table, left, right) = (item.table?.sharded, comparison.lexpr(), comparison.rexpr());
        let is_key = |node| scope.means(node, item, &table.key);
        let key = |node| self.values.key(node, table.key_type, Origin::Compared);
        match comparison.kind {
            Kind::AEXPR_OP if is_key(left) => Some(vec![key(right)?]),
            Kind::AEXPR_OP if is_key(right) => Some(vec![key(left)?]),
            Kind::AEXPR_IN if is_key(left) => {
                let is_null = |it: &Node<'_>| matches!(it, Node::A_Const(it) if it.isnull);
                right
                    .as_node_list()?
                    .iter()
                    .filter(|it| !is_null(it))
                    .map(key)
                    .collect()
            }
            Kind::AEXPR_OP_ANY if is_key(left) => self.values.array(right, table.key_type),
            _ => None,
        }
    }

    /// Whether a condition joins the item with a tied table, by their shard keys or along a foreign key.
    fn is_joined(
        &mut self,
        item: &Item<'a>,
        condition: &Condition<'a>,
        level: &Level<'a>,
        scope: &Scope<'_, 'a>,
    ) -> bool {
        let is_column = |side: &Side<'a>, item: &Item<'a>, column: &str| match side {
            Side::Column(node) => scope.means(*node, item, column),
            Side::Using(items, name) => *name == column && items.iter().any(|at| ptr::eq(&level.items[*at], item)),
        };
        let others = scope.levels().flat_map(|it| it.items).filter(|it| it.is_tied.get());
        for (other, (own, its)) in others.filter_map(|it| Some((it, item.table.zip(it.table)?))) {
            let mut are_equal = |(own, its): &(&str, &str)| {
                condition.equalities.iter().any(|[left, right]| {
                    let joins = |one, another| is_column(one, item, own) && is_column(another, other, its);
                    self.may_go_on() && (joins(left, right) || joins(right, left))
                })
            };
            if joining_columns(own, its)
                .iter()
                .any(|all| all.iter().all(&mut are_equal))
            {
                return true;
            }
        }
        false
    }
}

/// Each set of pairs of columns that are equal only in rows with equal shard keys.
fn joining_columns<'a>(own: Table<'a>, other: Table<'a>) -> Vec<Vec<(&'a str, &'a str)>> {
    let referring = |from: Table<'a>, to: Table<'a>| {
        let known = from.sharded.foreign_keys.iter().filter(move |_| from.schema.is_some());
        known.filter(move |it| (Some(&*it.table.0), Some(&*it.table.1)) == (to.schema, to.relation.relname()))
    };
    let forward = referring(own, other).map(|it| it.columns.iter().map(|(own, its)| (&**own, &**its)).collect());
    let backward = referring(other, own).map(|it| it.columns.iter().map(|(its, own)| (&**own, &**its)).collect());
    let keys = (own.sharded.key_type == other.sharded.key_type).then(|| vec![(&*own.sharded.key, &*other.sharded.key)]);
    keys.into_iter().chain(forward).chain(backward).collect()
}
