//! What an expression can name, and what a name means there.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::ColumnRef;

use super::Resolver;
use crate::model::{ItemId, Meaning, QueryId, Source, Use};
use crate::refusal::{Refusal, Result};

const SYSTEM_COLUMNS: [&str; 6] = ["ctid", "xmin", "cmin", "xmax", "cmax", "tableoid"];

/// A relation or a join, as names see it.
#[derive(Clone, Default)]
pub(super) struct Entry<'a> {
    pub(super) name: Option<&'a str>,
    /// That of a table without an alias.
    pub(super) schema: Option<&'a str>,
    pub(super) columns: Vec<(String, Meaning)>,
    pub(super) items: Vec<ItemId>,
    /// Those of them that may have further columns.
    pub(super) open: Vec<ItemId>,
    /// The table that it is, which has system columns.
    pub(super) table: Option<ItemId>,
    /// False within a join, which shows the columns itself.
    pub(super) shows_columns: bool,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Scope<'s, 'a> {
    pub(super) entries: &'s [Entry<'a>],
    pub(super) ctes: &'s [QueryId],
    /// Whether a column that two entries have can be named, because the server sees only one of them.
    is_ambiguous: bool,
    outer: Option<&'s Scope<'s, 'a>>,
}

impl<'a> Entry<'a> {
    /// `excluded`, `old` or `new`.
    pub(super) fn other_name(name: &'a str, target: ItemId) -> Self {
        Entry {
            name: Some(name),
            items: vec![target],
            open: vec![target],
            ..Entry::default()
        }
    }

    pub(super) fn column(&self, name: &str) -> Option<Meaning> {
        let own = self.columns.iter().find(|(it, _)| it == name).map(|(_, it)| it.clone());
        own.or_else(|| {
            let system = Use::System(self.table?, SYSTEM_COLUMNS.iter().position(|it| *it == name)?);
            Some(uses([system]))
        })
    }

    pub(super) fn unknown(&self) -> impl Iterator<Item = Use> {
        self.open.iter().copied().map(Use::Unknown)
    }

    /// That of a join has the columns of its sides.
    fn row(&self) -> Meaning {
        let columns = self.columns.iter().flat_map(|(_, it)| it.uses.iter().copied());
        let whole = (self.items.len() == 1).then(|| Use::Row(self.items[0]));
        uses(columns.chain(self.unknown()).chain(whole))
    }
}

pub(super) fn uses(all: impl IntoIterator<Item = Use>) -> Meaning {
    Meaning {
        uses: all.into_iter().collect(),
        exact: None,
    }
}

impl<'s, 'a> Scope<'s, 'a> {
    pub(super) fn inner(&'s self, entries: &'s [Entry<'a>]) -> Self {
        Scope {
            entries,
            outer: Some(self),
            ..Scope::default()
        }
    }

    pub(super) fn with(&'s self, ctes: &'s [QueryId]) -> Self {
        Scope {
            ctes,
            ..self.inner(&[])
        }
    }

    pub(super) fn ambiguous(self) -> Self {
        Scope {
            is_ambiguous: true,
            ..self
        }
    }

    pub(super) fn levels(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |it| it.outer)
    }

    pub(super) fn showing(&self) -> impl Iterator<Item = &Entry<'a>> {
        self.entries.iter().filter(|it| it.shows_columns)
    }

    /// Whether a node is more than a name that only the result of this level can have. `None` if only the server knows.
    pub(super) fn has_column(&self, node: Node<'_>) -> Option<bool> {
        match bare_name(node) {
            Some(name) if self.showing().any(|it| it.column(name).is_some()) => Some(true),
            Some(_) if self.showing().any(|it| !it.open.is_empty()) => None,
            _ => Some(false),
        }
    }

    pub(super) fn entry(&self, schema: Option<&str>, name: &str) -> Option<&Entry<'a>> {
        let mut all = self.levels().flat_map(|it| it.entries);
        let is_in = |it: &Entry<'_>| schema.is_none() || it.schema == schema;
        all.find(|it| it.name == Some(name) && is_in(it))
    }

    fn bare(&self, name: &str) -> Meaning {
        let mut maybe = Vec::new();
        for level in self.levels() {
            let found = Vec::from_iter(level.showing().filter_map(|it| it.column(name)));
            match &found[..] {
                [] => maybe.extend(level.showing().flat_map(Entry::unknown)),
                [only] if maybe.is_empty() && !level.is_ambiguous => return only.clone(),
                _ => return uses(found.into_iter().flat_map(|it| it.uses).chain(maybe)),
            }
        }
        uses(
            self.entry(None, name)
                .into_iter()
                .flat_map(|it| it.row().uses)
                .chain(maybe),
        )
    }
}

pub(super) fn bare_name(node: Node<'_>) -> Option<&str> {
    match node {
        Node::ColumnRef(it) if it.fields().len() == 1 => it.fields().first()?.as_str(),
        _ => None,
    }
}

impl<'a> Resolver<'a> {
    /// The entry before the last dot of a name.
    pub(super) fn qualifier<'s>(
        &mut self,
        name: &'a ColumnRef,
        scope: &'s Scope<'_, 'a>,
    ) -> Result<Option<&'s Entry<'a>>> {
        let mut before = name.fields().iter().rev().skip(1).map(Node::as_str);
        let (Some(Some(table)), schema) = (before.next(), before.next().flatten()) else {
            return Ok(None);
        };
        let found = scope.entry(schema, table).ok_or_else(Refusal::spelling)?;
        if schema.is_some() {
            // The rest has no such schema, and the name must mean the same without it.
            let alike = scope
                .levels()
                .flat_map(|it| it.entries)
                .filter(|it| it.name == Some(table));
            if alike.count() > 1 {
                let refusal = Refusal::new(format!(
                    "the statement needs several cells, and has two tables named {table}"
                ));
                return Err(refusal.hint("Give each an alias."));
            }
            self.model.long_names.push(Node::ColumnRef(name));
        }
        Ok(Some(found))
    }

    pub(super) fn name(&mut self, id: QueryId, name: &'a ColumnRef, scope: &Scope<'_, 'a>) -> Result<()> {
        let last = name.fields().iter().next_back().and_then(Node::as_str);
        let meaning = match (self.qualifier(name, scope)?, last) {
            (None, Some(last)) => scope.bare(last),
            (None, None) => uses(scope.showing().flat_map(|it| it.row().uses)),
            (Some(entry), None) => entry.row(),
            (Some(entry), Some(last)) => match entry.column(last) {
                Some(meaning) => meaning,
                None if !entry.open.is_empty() && !self.tables.row_functions.contains(last) => uses(entry.unknown()),
                None => self.may_call(id, last).map(|()| entry.row())?,
            },
        };
        let is_place = |it: &Use| match it {
            Use::System(item, 0) => matches!(self.model[*item].source, Source::Table(it) if it.is_divided()),
            Use::System(..) | Use::Column(_) | Use::Row(_) | Use::Unknown(_) => false,
        };
        if meaning.uses.iter().any(is_place) {
            let refusal = Refusal::new("the statement needs several cells, and each has a row with the same ctid");
            return Err(refusal.hint("Use the primary key."));
        }
        self.model.names.insert(name.location, meaning);
        Ok(())
    }
}
