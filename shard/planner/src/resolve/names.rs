//! What an expression can name, and what a name means there.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::ColumnRef;
use synapse_shard_sql::Lookup;
use synapse_shard_sql::tree::bare_name;

use super::Resolver;
use crate::model::{ItemId, Meaning, QueryId, Source, Use};
use crate::refusal::{Refusal, Result};

const SYSTEM_COLUMNS: [&str; 6] = ["ctid", "xmin", "cmin", "xmax", "cmax", "tableoid"];

/// A relation or a join, as names see it.
#[derive(Clone, Default)]
pub(super) struct Entry<'a> {
    pub(super) name: Option<&'a str>,
    /// The schema of a table without an alias.
    pub(super) schema: Option<&'a str>,
    pub(super) columns: Vec<(String, Meaning)>,
    pub(super) items: Vec<ItemId>,
    /// The items that may have further columns.
    pub(super) open: Vec<ItemId>,
    /// The table that it is, which has system columns.
    pub(super) table: Option<ItemId>,
    /// False within a join, which shows the columns itself.
    pub(super) shows_columns: bool,
}

pub(super) type Scope<'s, 'a> = synapse_shard_sql::Scope<'s, Entry<'a>, QueryId>;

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
        let own = self
            .columns
            .iter()
            .find(|(own, _)| own == name)
            .map(|(_, meaning)| meaning.clone());
        own.or_else(|| {
            let system = Use::System(self.table?, SYSTEM_COLUMNS.iter().position(|system| *system == name)?);
            Some(uses([system]))
        })
    }

    /// Whether a column's name without a relation can mean one of this entry.
    fn lookup(&self, name: &str) -> Lookup<Meaning> {
        match self.shows_columns.then(|| self.column(name)) {
            Some(Some(meaning)) => Lookup::Found(meaning),
            Some(None) if !self.open.is_empty() => Lookup::Unknown,
            Some(None) | None => Lookup::Missing,
        }
    }

    pub(super) fn unknown(&self) -> impl Iterator<Item = Use> {
        self.open.iter().copied().map(Use::Unknown)
    }

    /// The whole row. A join's has the columns of its sides.
    fn row(&self) -> Meaning {
        let columns = self
            .columns
            .iter()
            .flat_map(|(_, meaning)| meaning.uses.iter().copied());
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

/// The entries whose columns a `*` shows.
pub(super) fn showing<'s, 'a>(scope: &Scope<'s, 'a>) -> Vec<&'s Entry<'a>> {
    scope.relations.iter().filter(|entry| entry.shows_columns).collect()
}

/// Whether a node is more than a name that only the result of this level can have. `None` if only the server knows.
pub(super) fn has_column(scope: &Scope<'_, '_>, node: Node<'_>) -> Option<bool> {
    let entries = showing(scope);
    match bare_name(node) {
        Some(name) if entries.iter().any(|entry| entry.column(name).is_some()) => Some(true),
        Some(_) if entries.iter().any(|entry| !entry.open.is_empty()) => None,
        _ => Some(false),
    }
}

/// An alias comes before `old`, `new` and `excluded`, so the first entry with the name wins.
fn entry_named<'s, 'a>(scope: &Scope<'s, 'a>, schema: Option<&str>, name: &str) -> Option<&'s Entry<'a>> {
    let mut entries = scope.levels().flat_map(|level| level.relations);
    entries.find(|entry| entry.name == Some(name) && (schema.is_none() || entry.schema == schema))
}

/// A name without a dot is a column, or else the whole row of a relation.
fn bare_meaning(scope: &Scope<'_, '_>, name: &str) -> Meaning {
    let candidates = scope.lookup(|entry| entry.lookup(name));
    if let Some(meaning) = candidates.certain() {
        return meaning.clone();
    }
    let row = entry_named(scope, None, name).filter(|_| candidates.found.is_empty());
    let known = candidates.found.into_iter().chain(row.map(Entry::row));
    let unknown = candidates.unknown.into_iter().flat_map(Entry::unknown);
    uses(known.flat_map(|meaning| meaning.uses).chain(unknown))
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
        let found = entry_named(scope, schema, table).ok_or_else(Refusal::spelling)?;
        if schema.is_some() {
            // The final query has no such schema, and the name must mean the same without it.
            let alike = scope
                .levels()
                .flat_map(|level| level.relations)
                .filter(|entry| entry.name == Some(table));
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
            (None, Some(last)) => bare_meaning(scope, last),
            (None, None) => uses(showing(scope).into_iter().flat_map(|entry| entry.row().uses)),
            (Some(entry), None) => entry.row(),
            (Some(entry), Some(last)) => match entry.column(last) {
                Some(meaning) => meaning,
                None if !entry.open.is_empty() && !self.tables.row_functions.contains(last) => uses(entry.unknown()),
                None => self.may_call(id, last).map(|()| entry.row())?,
            },
        };
        let is_place = |used: &Use| match used {
            Use::System(item, 0) => matches!(self.model[*item].source, Source::Table(table) if table.is_divided()),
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
