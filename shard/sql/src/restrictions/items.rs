//! What the cached catalogue knows of the relations of a `FROM`: their names, and the keys of sharded tables.

use std::cell::Cell;
use std::ptr;

use pg_raw_parse::Node;
use pg_raw_parse::nodes::RangeVar;

use crate::{JoinOperand, KeyType, Lookup, Sharded};

pub(super) type Scope<'s, 'a> = crate::Scope<'s, Item<'a>, ()>;

/// One relation of a `FROM`.
pub(super) struct Item<'a> {
    /// `None` if only the server knows the name, which may then hide any name of an outer query.
    pub(super) name: Option<&'a str>,
    /// `None` unless the item is a sharded table whose columns have their own names.
    pub(super) table: Option<Table<'a>>,
    /// The columns that `USING` has replaced by those of the other side.
    pub(super) merged: Vec<&'a str>,
    /// Whether `NATURAL` may have done that with any.
    pub(super) is_natural: bool,
    /// Whether the statement writes or locks its rows.
    pub(super) is_taken: bool,
    pub(super) is_key_restricted: Cell<bool>,
}

#[derive(Clone, Copy)]
pub(super) struct Table<'a> {
    pub(super) relation: &'a RangeVar,
    pub(super) sharded: &'a Sharded,
    pub(super) schema: Option<&'a str>,
}

impl<'a> Item<'a> {
    pub(super) fn new(name: Option<&'a str>, table: Option<Table<'a>>) -> Self {
        Item {
            name,
            table,
            merged: Vec::new(),
            is_natural: false,
            is_taken: false,
            is_key_restricted: Cell::new(false),
        }
    }

    /// Whether one of its columns can be named without the table.
    pub(super) fn shows(&self, column: &str) -> bool {
        !self.is_natural && !self.merged.contains(&column)
    }

    /// Whether a node surely means this column, which the item is known to have.
    pub(super) fn is_meant(&self, column: &str, node: Node<'_>, scope: &Scope<'_, 'a>) -> bool {
        let Node::ColumnRef(reference) = node else {
            return false;
        };
        let (count, mut names) = (reference.fields().len(), reference.fields().iter().rev());
        let mut next = || names.next().and_then(Node::as_str);
        let has_column = |item: &Item<'_>| match ptr::eq(item, self) && self.shows(column) {
            true => Lookup::Found(()),
            false => Lookup::Unknown,
        };
        let schema = self
            .table
            .filter(|table| table.relation.alias().is_none())
            .and_then(|table| table.schema);
        next() == Some(column)
            && match (count, next(), next()) {
                (1, ..) => scope.lookup(has_column).certain().is_some(),
                (2, Some(name), _) => self.is_named(name, scope),
                (3, Some(name), written @ Some(_)) => self.is_named(name, scope) && written == schema,
                _ => false,
            }
    }

    fn is_named(&self, name: &str, scope: &Scope<'_, 'a>) -> bool {
        let candidates = scope.lookup(|item| match item.name {
            Some(own) if own == name => Lookup::Found(ptr::eq(item, self)),
            Some(_) => Lookup::Missing,
            None => Lookup::Unknown,
        });
        candidates.certain() == Some(&true)
    }
}

impl<'a> JoinOperand<'a> for Table<'a> {
    type Column = &'a str;

    fn shard_keys(&self) -> impl Iterator<Item = (&'a str, KeyType)> {
        std::iter::once((self.sharded.key.as_str(), self.sharded.key_type))
    }

    fn table(&self) -> Option<(&'a str, &'a str)> {
        self.schema.zip(self.relation.relname())
    }

    fn column(&self, name: &'a str) -> Option<&'a str> {
        Some(name)
    }
}
