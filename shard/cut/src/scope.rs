//! Which relation a column's name surely means. Where the server could choose otherwise, it means none.

use std::cell::Cell;
use std::ptr;

use pg_raw_parse::Node;
use pg_raw_parse::nodes::RangeVar;

use crate::Sharded;

/// One relation of a `FROM`.
pub(crate) struct Item<'a> {
    pub(crate) name: Name<'a>,
    /// `None` unless it is a sharded table whose columns have their own names.
    pub(crate) table: Option<Table<'a>>,
    /// Its columns that `USING` has replaced by those of the other side.
    pub(crate) merged: Vec<&'a str>,
    /// Whether `NATURAL` may have done that with any.
    pub(crate) is_natural: bool,
    pub(crate) is_tied: Cell<bool>,
}

#[derive(Clone, Copy)]
pub(crate) struct Table<'a> {
    pub(crate) relation: &'a RangeVar,
    pub(crate) sharded: &'a Sharded,
    pub(crate) schema: Option<&'a str>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Name<'a> {
    Is(&'a str),
    /// It may hide any name of an outer query.
    Unknown,
}

/// What an expression can name.
#[derive(Clone, Copy, Default)]
pub(crate) struct Scope<'s, 'a> {
    pub(crate) items: &'s [Item<'a>],
    /// The names of `WITH` queries.
    pub(crate) queries: &'s [&'a str],
    pub(crate) outer: Option<&'s Scope<'s, 'a>>,
}

impl<'a> Item<'a> {
    pub(crate) fn new(name: Name<'a>, table: Option<Table<'a>>) -> Self {
        Item {
            name,
            table,
            merged: Vec::new(),
            is_natural: false,
            is_tied: Cell::new(false),
        }
    }

    /// Whether one of its columns can be named without the table.
    pub(crate) fn shows(&self, column: &str) -> bool {
        !self.is_natural && !self.merged.contains(&column)
    }
}

impl<'s, 'a> Scope<'s, 'a> {
    pub(crate) fn inner(&'s self, items: &'s [Item<'a>]) -> Self {
        Scope {
            items,
            queries: &[],
            outer: Some(self),
        }
    }

    /// This one, and those around it.
    pub(crate) fn levels(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |scope| scope.outer)
    }

    pub(crate) fn is_query(&self, relation: &RangeVar) -> bool {
        let name = relation.relname().filter(|_| relation.schemaname().is_none());
        name.is_some_and(|name| self.levels().any(|scope| scope.queries.contains(&name)))
    }

    /// Whether a node is this column, which the item is known to have. If another item had it too, the server would refuse.
    pub(crate) fn means(&self, node: Node<'_>, item: &Item<'a>, column: &str) -> bool {
        let Node::ColumnRef(reference) = node else {
            return false;
        };
        let (count, mut parts) = (reference.fields().len(), reference.fields().iter().rev());
        let mut next = || parts.next().and_then(Node::as_str);
        let is_named = |name| self.find(name).is_some_and(|found| ptr::eq(found, item));
        let table = item.table.filter(|it| it.relation.alias().is_none());
        next() == Some(column)
            && match (count, next(), next()) {
                (1, ..) => item.shows(column) && self.items.iter().any(|it| ptr::eq(it, item)),
                (2, Some(name), _) => is_named(name),
                (3, Some(name), schema @ Some(_)) => is_named(name) && table.and_then(|it| it.schema) == schema,
                _ => false,
            }
    }

    fn find(&self, name: &str) -> Option<&Item<'a>> {
        for scope in self.levels() {
            let mut named = scope.items.iter().filter(|it| it.name == Name::Is(name));
            match (named.next(), named.next()) {
                (Some(item), None) => return Some(item),
                (None, _) if scope.items.iter().all(|it| it.name != Name::Unknown) => {}
                _ => return None,
            }
        }
        None
    }
}
