//! An `INSERT` or a `COPY` whose rows can lie in several cells. Each cell gets the client's own text, with its rows only.

mod conflicts;
mod draws;
mod ids;
mod sources;
mod spool;

use std::ops::Range;

use crate::pieces::{Piece, pieces};
use crate::split::conflicts::Conflict;
use crate::split::ids::Column;
use crate::{Key, KeyType, literal};

pub use draws::names_last_value;
pub use ids::{Drawn, Ids};
pub use spool::{Filled, Spool};

/// A statement that only adds rows to one sharded table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Split {
    /// The table, as SQL.
    pub table: String,
    /// The table's shard key, as SQL.
    key: String,
    key_type: KeyType,
    /// Whether a row with a NULL there has a shard.
    is_nullable: bool,
    /// If that column is a foreign key, which the table follows.
    pub child: Option<Child>,
    /// The place of the key among the columns that it names, or among all.
    position: Option<usize>,
    /// The other columns that a sequence fills.
    numbered: Vec<Column>,
    /// Whether the statement says `OVERRIDING SYSTEM VALUE`.
    overrides: bool,
    conflict: Option<Conflict>,
    /// Whether nothing says which of its rows a cell has returned. It then has a text for any choice of them.
    pub returns_some: bool,
    /// Where the statement's rows come from.
    pub source: RowSource,
    /// For a `COPY` that leaves its ids, its shard key or a time to their defaults.
    pub spool: Option<Spool>,
}

/// How the new rows of a child find their cells.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Child {
    /// [`LooseKey::parent_shard`](crate::LooseKey::parent_shard).
    function: String,
    /// The values of its foreign key in the order of the rows, if all are plain.
    pub keys: Vec<Key>,
}

/// Where the rows of a statement come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowSource {
    /// `VALUES`, with each row's key if that is a plain value.
    Values(Vec<Option<Key>>),
    /// `SELECT * FROM unnest(…)`. The route has its keys in their order.
    Arrays,
    /// `SELECT … FROM (VALUES …)`, with the key in this column, as SQL. The route has its keys in their order.
    Listed(String),
    /// `COPY FROM STDIN`.
    Copy,
}

/// Where the parts of an `INSERT … VALUES` stand in its text.
#[derive(Debug)]
pub struct InsertRows<'a> {
    split: &'a Split,
    sql: &'a [u8],
    /// The closing bracket of its list of columns.
    columns_end: Option<usize>,
    /// From the word `VALUES`, or `DEFAULT`, to the end of the last row.
    clause: Range<usize>,
    /// The items of each row.
    rows: Vec<Vec<Range<usize>>>,
}

/// Where the `WHERE` of a `SELECT … FROM (VALUES …)` belongs, if nothing follows that joins or drops rows, or gives them another
/// order. SQLAlchemy's counter keeps it.
fn end_of_list(sql: &[u8], all: &[Piece]) -> Option<usize> {
    let from = all.iter().position(|piece| piece.is_word(sql, "from"))?;
    let names = (from + 2..all.len()).find(|at| all[*at].is(b'('))?;
    let rest = match &all[names + 1..] {
        [order, _, counter, rest @ ..] if order.is_word(sql, "order") && counter.is_word(sql, "sen_counter") => rest,
        rest => rest,
    };
    (ends_select(sql, rest) && !all[..from].iter().any(|piece| piece.is_word(sql, "distinct")))
        .then_some(all[names].at.end)
}

fn ends_select(sql: &[u8], rest: &[Piece]) -> bool {
    rest.first()
        .is_none_or(|piece| piece.is_word(sql, "on") || piece.is_word(sql, "returning"))
}

impl Split {
    /// Finds the rows of `VALUES`. `None` unless they are as many as the grammar has seen.
    #[must_use]
    pub fn rows<'a>(&'a self, sql: &'a [u8]) -> Option<InsertRows<'a>> {
        let (RowSource::Values(keys), all) = (&self.source, pieces(sql, 0..sql.len())?) else {
            return None;
        };
        // A table can be called `values`. Then that word comes twice.
        let begins_rows = |at: &usize| {
            let has_rows = all.get(at + 1).is_some_and(|piece| piece.is(b'(')) || all[at - 1].is_word(sql, "default");
            all[*at].is_word(sql, "values") && has_rows && !all[at - 1].is_word(sql, "into") && !all[at - 1].is(b'.')
        };
        let word = (1..all.len()).find(|at| begins_rows(at) && !all[at - 1].is_word(sql, "as"))?;
        let is_default = all[word - 1].is_word(sql, "default");
        let listed = all[word + 1..]
            .chunks(2)
            .enumerate()
            .take_while(|(at, _)| !is_default && (*at == 0 || all[word + 2 * at].is(b',')));
        let groups = Vec::from_iter(listed.map(|(_, pair)| &pair[0]));
        let items = |group: &&Piece| {
            let inside = pieces(sql, group.is(b'(').then(|| group.inside())?)?;
            let items = inside.split(|piece| piece.is(b','));
            items
                .map(|item| Some(item.first()?.at.start..item.last()?.at.end))
                .collect()
        };
        let rows = match is_default {
            true => vec![Vec::new()],
            false => groups.iter().map(items).collect::<Option<_>>()?,
        };
        (rows.len() == keys.len()).then(|| InsertRows {
            columns_end: all[..word]
                .iter()
                .find(|piece| piece.is(b'('))
                .map(|piece| piece.at.end - 1),
            clause: all[word - usize::from(is_default)].at.start
                ..groups.last().map_or(all[word].at.end, |group| group.at.end),
            split: self,
            sql,
            rows,
        })
    }

    /// The text of a `COPY`, or of an `INSERT … SELECT`, for the rows of some shards. `bits` has a 1 for each of them. With
    /// `are_left_out` it takes all other rows, also those without a key. So each row reaches one cell, whose guard checks it.
    #[must_use]
    pub fn filtered(&self, sql: &[u8], bits: &str, are_left_out: bool) -> Option<Vec<u8>> {
        let (not, of_type) = (if are_left_out { "NOT " } else { "" }, self.key_type.sql());
        self.with_condition(sql, |key| match &self.child {
            // No cell can tell a row without a parent from one of another cell.
            Some(Child { function, .. }) => format!(
                "synapse.takes_row({}B'{bits}', {function}({key}::{of_type}, false), {key}::pg_catalog.text)",
                if are_left_out { "OPERATOR(pg_catalog.~) " } else { "" }
            ),
            None => {
                let shard = self.shard_of(&format!("{key}::{of_type}"));
                format!("pg_catalog.get_bit(B'{bits}', {shard})::pg_catalog.bool IS {not}TRUE")
            }
        })
    }

    /// [`Split::filtered`] for the rows of a child that have these parents, which are SQL.
    #[must_use]
    pub fn with_parents(&self, sql: &[u8], parents: &[&str], are_left_out: bool) -> Option<Vec<u8>> {
        let (not, of_type) = (if are_left_out { "" } else { "NOT " }, self.key_type.sql());
        let parents = format!("ARRAY[{}]::{of_type}[]", parents.join(", "));
        self.with_condition(sql, |key| {
            format!("pg_catalog.array_position({parents}, {key}::{of_type}) IS {not}NULL")
        })
    }

    /// A query for the shards of a child's parents, which are SQL. It gives one array, with a NULL for each that its cell lacks.
    #[must_use]
    pub fn shards_of_parents(&self, parents: &[&str]) -> Option<String> {
        Some(format!(
            "SELECT ARRAY(SELECT {}(it, false) FROM pg_catalog.unnest(ARRAY[{}]::{}[]) AS it)",
            self.child.as_ref()?.function,
            parents.join(", "),
            self.key_type.sql()
        ))
    }

    fn shard_of(&self, key: &str) -> String {
        match self.is_nullable {
            true => format!("COALESCE(synapse.shard_of({key}), 0)"),
            false => format!("synapse.shard_of({key})"),
        }
    }

    /// `is_taken` gets the key's column.
    fn with_condition(&self, sql: &[u8], is_taken: impl Fn(&str) -> String) -> Option<Vec<u8>> {
        let all = pieces(sql, 0..sql.len())?;
        if self.source == RowSource::Copy {
            let (end, is_taken) = (all.last()?.at.end, is_taken(&self.key));
            return Some(
                match all
                    .iter()
                    .find(|piece| piece.is_word(sql, "where"))
                    .map(|piece| piece.at.end)
                {
                    Some(own) => [&sql[..own], b" (", &sql[own..end], b") AND ", is_taken.as_bytes()].concat(),
                    None => [&sql[..end], b" WHERE ", is_taken.as_bytes()].concat(),
                },
            );
        }
        if let RowSource::Listed(column) = &self.source {
            let (end, filter) = (end_of_list(sql, &all)?, format!(" WHERE {} ", is_taken(column)));
            return Some([&sql[..end], filter.as_bytes(), &sql[end..]].concat());
        }
        let from = all.iter().position(|piece| piece.is_word(sql, "from"))?;
        let ([.., select, _], [_, _, arrays, rest @ ..]) = all.split_at(from) else {
            return None;
        };
        let is_plain = select.is_word(sql, "select") && ends_select(sql, rest);
        let (position, end) = (self.position.filter(|_| is_plain)?, arrays.at.end);
        let names = Vec::from_iter((0..=position).map(|at| format!("c{at}"))).join(", ");
        let filter = format!(
            " AS synapse_rows ({names}) WHERE {} ",
            is_taken(&format!("c{position}"))
        );
        Some([&sql[..end], filter.as_bytes(), &sql[end..]].concat())
    }
}

impl InsertRows<'_> {
    /// The key of a row as the client has written it, unless it is to be the column's default.
    #[must_use]
    pub fn written(&self, row: usize) -> Option<&[u8]> {
        Some(&self.sql[self.place_of_key(row)?]).filter(|item| !item.eq_ignore_ascii_case(b"default"))
    }

    fn place_of_key(&self, row: usize) -> Option<Range<usize>> {
        self.rows[row].get(self.split.position?).cloned()
    }

    /// A query that computes the keys of these rows, in this order. It gives each as SQL, its shard, and
    /// `synapse.last_draw` of the table.
    #[must_use]
    pub fn keys_of(&self, rows: &[usize]) -> Vec<u8> {
        let table = literal(&self.split.table);
        let default = format!("synapse.next_key({table})");
        let key = |row: &usize| {
            [
                b"(",
                self.written(*row).unwrap_or(default.as_bytes()),
                b")::",
                self.split.key_type.sql().as_bytes(),
            ]
            .concat()
        };
        let keys = Vec::from_iter(rows.iter().map(key)).join(&b',');
        let stored = match self.split.key_type {
            KeyType::Text => format!("pg_catalog.left(it, (SELECT synapse.key_length({table})))"),
            KeyType::Integer | KeyType::Uuid => "it".to_owned(),
        };
        let select = format!(
            "SELECT pg_catalog.quote_nullable(it), {}, (SELECT synapse.last_draw({table})) FROM pg_catalog.unnest(ARRAY[",
            self.split.shard_of(&stored)
        );
        [select.as_bytes(), &keys[..], b"]) AS it"].concat()
    }

    /// The statement with only these rows. Those that come with a key get it in place of what they had, and so it is with `ids`.
    #[must_use]
    pub fn only(&self, rows: &[(usize, Option<&[u8]>)], ids: &[Ids]) -> Vec<u8> {
        let (sql, split, is_default) = (self.sql, self.split, self.rows[0].is_empty());
        let columns = std::iter::once((&split.key, split.position)).chain(ids.iter().map(Ids::column));
        let (mut added, mut places) = (Vec::new(), Vec::new());
        for (name, position) in columns {
            places.push(position.filter(|_| !is_default).unwrap_or_else(|| {
                added.push(name.as_str());
                self.rows[0].len() + added.len() - 1
            }));
        }
        let mut text = match self.columns_end.filter(|_| !added.is_empty()) {
            Some(end) => [
                &sql[..end],
                b", ",
                added.join(", ").as_bytes(),
                &sql[end..self.clause.start],
            ]
            .concat(),
            None => sql[..self.clause.start].to_vec(),
        };
        if is_default {
            text.extend(format!("({}) ", added.join(", ")).bytes());
        }
        let is_drawn = |(row, key): &(usize, Option<&[u8]>)| key.is_some() && self.written(*row).is_none();
        if !split.overrides && (rows.iter().any(is_drawn) || !ids.is_empty()) {
            text.extend(b"OVERRIDING SYSTEM VALUE ");
        }
        let row = |(row, key): &(usize, Option<&[u8]>)| {
            let mut items = Vec::from_iter(self.rows[*row].iter().map(|item| &sql[item.clone()]));
            let values = std::iter::once(*key).chain(ids.iter().map(|ids| ids.of_row(*row)));
            for (at, value) in places.iter().zip(values).filter_map(|(at, value)| Some((*at, value?))) {
                items.resize(items.len().max(at + 1), b"DEFAULT");
                items[at] = value;
            }
            [&b"("[..], &items.join(&b','), b")"].concat()
        };
        text.extend(
            [
                b"VALUES ",
                &Vec::from_iter(rows.iter().map(row)).join(&b',')[..],
                &sql[self.clause.end..],
            ]
            .concat(),
        );
        text
    }
}
