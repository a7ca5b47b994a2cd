//! A column's default reads the clock of its own server. So a write spells such a default out, with the first cell's clock.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::identifiers::{self, with_whole_names};
use super::{Edit, Redirects};
use crate::pieces::Piece;
use crate::{Token, quoted};

/// What can follow the outputs of a `SELECT` within an `INSERT`.
const AFTER_OUTPUTS: &str = "from where group having window order limit offset fetch for union intersect except";
/// Each level reads the text within its brackets again.
const DEPTH_MAX: usize = 32;

/// The columns of a table in their order, each with its default if that reads the clock.
pub type TimedColumns = Arc<Vec<(String, Option<String>)>>;

/// The tables with such defaults, by their bare names. Each comes with the schemas that have it in this form. A form without columns
/// depends on the role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timed(pub HashMap<String, Vec<(Vec<String>, TimedColumns)>>);

/// One of them that a text writes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TimedTable {
    /// Its schema and its name, as the text has them.
    pub name: [Option<String>; 2],
    /// All its columns.
    pub columns: TimedColumns,
    /// How many of them an `INSERT` fills that is among the [`hidden_widths`].
    pub width: Option<usize>,
}

/// All that a text writes.
pub type TimedTables = Vec<TimedTable>;

impl TimedTable {
    /// The columns whose defaults read the clock.
    pub(crate) fn timed_names(&self) -> impl Iterator<Item = &str> {
        (self.columns.iter()).filter_map(|(name, default)| default.as_ref().and(Some(name.as_str())))
    }
}

struct Writes<'a> {
    sql: &'a [u8],
    tables: &'a TimedTables,
    edits: Vec<Edit>,
    /// The statement that is being read.
    statement: Range<usize>,
    hidden: Vec<(usize, [&'a [u8]; 2])>,
}

/// What has to be added to a text that the grammar has read.
pub(super) fn edits(sql: &[u8], tables: &TimedTables) -> Vec<Edit> {
    Writes::of(sql, tables).edits
}

/// Each `INSERT` whose text does not show how many columns it fills: the place of its table, and its statement before and behind
/// the place for a list of columns.
#[must_use]
pub fn hidden_widths<'a>(sql: &'a [u8], tables: &'a TimedTables) -> Vec<(usize, [&'a [u8]; 2])> {
    Writes::of(sql, tables).hidden
}

fn spelled(default: &str) -> String {
    let text = Redirects::CLOCK.apply(format!("({default})").as_bytes(), &TimedTables::new());
    String::from_utf8_lossy(&text.sql).into_owned()
}

impl<'a> Writes<'a> {
    fn of(sql: &'a [u8], tables: &'a TimedTables) -> Self {
        let (edits, statement, hidden, mut at) = (Vec::new(), 0..0, Vec::new(), 0);
        let mut writes = Writes {
            sql,
            tables,
            edits,
            statement,
            hidden,
        };
        loop {
            let token = Token::first(&sql[at..]);
            if token.is_none() || sql[at] == b';' {
                writes.statement.end = at;
                writes.read(writes.statement.clone(), 0);
                writes.statement.start = at + 1;
            }
            let Some(token) = token else { return writes };
            at += token.length;
        }
    }

    fn is(&self, all: &[Piece], at: usize, word: &str) -> bool {
        let is_label = at > 0 && at < all.len() && (all[at - 1].is(b'.') || all[at - 1].is_word(self.sql, "as"));
        all.get(at).is_some_and(|piece| piece.is_word(self.sql, word)) && !is_label
    }

    fn name(&self, piece: &Piece) -> String {
        identifiers::name(&self.sql[piece.at.clone()])
    }

    /// The items between the commas within these brackets.
    fn items(&self, brackets: &Piece) -> Option<Vec<Vec<Piece>>> {
        let inside = with_whole_names(self.sql, brackets.is(b'(').then(|| brackets.inside())?)?;
        Some(inside.split(|piece| piece.is(b',')).map(<[Piece]>::to_vec).collect())
    }

    fn add(&mut self, at: usize, text: String) {
        self.edits.push((at..at, text.into_bytes()));
    }

    /// The place of the table whose name begins here, and the place after that name.
    fn table(&self, all: &[Piece], mut at: usize) -> Option<(usize, usize)> {
        at += usize::from(self.is(all, at, "only"));
        let mut name = [None, Some(self.name(all.get(at)?))];
        while all.get(at + 1).is_some_and(|piece| piece.is(b'.')) {
            at += 2;
            name = [name[1].take(), Some(self.name(all.get(at)?))];
        }
        Some((self.tables.iter().position(|known| known.name == name)?, at + 1))
    }

    fn read(&mut self, within: Range<usize>, depth: usize) {
        let (all, mut target) = (with_whole_names(self.sql, within).unwrap_or_default(), None);
        for at in 0..all.len() {
            let is = |offset: usize, word| self.is(&all, at + offset, word);
            if all[at].is(b'(') && depth < DEPTH_MAX && at > 0 && !all[at - 1].is(b',') {
                self.read(all[at].inside(), depth + 1);
            } else if is(0, "into") && at > 0 {
                target = self.table(&all, at + 1);
                if let Some((table, after)) = target.filter(|_| self.is(&all, at - 1, "insert")) {
                    let has_alias = all.get(after).is_some_and(|piece| piece.is_word(self.sql, "as"));
                    self.insert(table, &all[all.len().min(after + 2 * usize::from(has_alias))..]);
                }
            } else if is(0, "update") && !is(1, "set") && target.is_none() {
                target = self.table(&all, at + 1);
            } else if let Some((table, _)) = target {
                if is(0, "insert") && self.is(&all, at - 1, "then") {
                    self.insert(table, &all[at + 1..]);
                } else if all[at].is(b'=') {
                    self.assign(&self.tables[table].columns, &all[at - 1], &all[at + 1..]);
                }
            }
        }
    }

    /// `column = value`, or `(columns) = (values)`.
    fn assign(&mut self, columns: &TimedColumns, target: &Piece, rest: &[Piece]) -> Option<()> {
        let Some(names) = self.items(target) else {
            self.replace(columns, &self.name(target), rest.get(..1)?, 0);
            return Some(());
        };
        let values = self.items(rest.get(usize::from(self.is(rest, 0, "row")))?)?;
        for (name, value) in names.iter().zip(values) {
            self.replace(columns, &self.name(name.first()?), &value, 0);
        }
        Some(())
    }

    /// The word `DEFAULT` for this column.
    fn replace(&mut self, columns: &TimedColumns, column: &str, value: &[Piece], depth: usize) {
        let default = columns
            .iter()
            .find_map(|(name, it)| it.as_ref().filter(|_| name == column));
        let (Some(default), [word]) = (default, value) else {
            return;
        };
        if word.is_word(self.sql, "default") {
            self.edits.push((word.at.clone(), spelled(default).into_bytes()));
        } else if let Some([inner]) = self.items(word).as_deref().filter(|_| depth < DEPTH_MAX) {
            self.replace(columns, column, inner, depth + 1);
        }
    }

    /// `all` begins behind the table's name. `None` if there is nothing to add.
    fn insert(&mut self, table: usize, all: &[Piece]) -> Option<()> {
        let TimedTable { columns, width, .. } = &self.tables[table];
        let list = self.items(all.first()?).filter(|items| !self.begins_query(&items[0]));
        let rest = &all[usize::from(list.is_some())..];
        let source = rest.get(3 * usize::from(self.is(rest, 0, "overriding"))..)?;
        let source = &source[..self.end_of_source(source)];
        let (is_default, start) = (self.is(source, 0, "default"), all[0].at.start);
        let named = match &list {
            Some(items) => items
                .iter()
                .map(|item| Some(self.name(item.first()?)))
                .collect::<Option<_>>()?,
            None if is_default => Vec::new(),
            None => {
                let shown = self.width(source, 0);
                let sides = [self.statement.start..start, start..self.statement.end].map(|at| &self.sql[at]);
                self.hidden.extend(shown.is_none().then_some((table, sides)));
                // With all columns named, a source that has fewer fails.
                let Some(width) = shown.or(*width) else {
                    self.add(start, format!("({}) ", listed(columns.iter().map(|(name, _)| name))));
                    return Some(());
                };
                Vec::from_iter(columns.iter().take(width).map(|(name, _)| name.clone()))
            }
        };
        let (mut names, mut values) = (Vec::new(), String::new());
        for (name, default) in columns.iter().filter(|(name, _)| !named.contains(name)) {
            if let Some(default) = default {
                names.push(name);
                values += &format!(", {}", spelled(default));
            }
        }
        match (&list, is_default) {
            (_, true) => {
                let text = format!("({}) VALUES ({})", listed(names), values.get(2..)?);
                self.edits
                    .push((source[0].at.start..source.get(1)?.at.end, text.into_bytes()));
                return Some(());
            }
            _ if names.is_empty() => {}
            (Some(_), _) => self.add(all[0].at.end - 1, format!(", {}", listed(names))),
            (None, _) => self.add(start, format!("({}) ", listed(named.iter().chain(names)))),
        }
        if self.rows(source, (columns, &named), &values, 0).is_none() && !values.is_empty() {
            self.add(source.first()?.at.start, format!(" SELECT *{values} FROM ("));
            self.add(source.last()?.at.end, ") AS source ".to_owned());
        }
        Some(())
    }

    /// Whether brackets that begin so hold no list of columns.
    fn begins_query(&self, item: &[Piece]) -> bool {
        let is_rows = self.is(item, 0, "values") && item.get(1).is_some_and(|row| row.is(b'('));
        let is_word = |it: &Piece| {
            ["select", "with", "table"]
                .iter()
                .any(|word| it.is_word(self.sql, word))
        };
        is_rows || item.first().is_none_or(|it| it.is(b'(') || is_word(it))
    }

    /// What follows is `ON CONFLICT`, `RETURNING`, or the next `WHEN` of a `MERGE`.
    fn end_of_source(&self, all: &[Piece]) -> usize {
        let ends = |at: &usize| {
            let is = |offset: usize, word| self.is(all, at + offset, word);
            let has_target = all.get(at + 2).is_some_and(|it| it.is(b'(')) || is(2, "do") || is(2, "on");
            let is_merge = is(0, "when") && (is(1, "matched") || is(1, "not")) && self.is(all, 0, "values");
            is(0, "returning") || is(0, "on") && is(1, "conflict") && has_target || is_merge
        };
        (1..all.len()).find(ends).unwrap_or(all.len())
    }

    /// The first piece behind the `WITH` of a query, unless that is a pair of brackets.
    fn start_of_query(&self, all: &[Piece]) -> Option<usize> {
        let is_first = |at: &usize| ["select", "values", "table"].iter().any(|word| self.is(all, *at, word));
        match self.is(all, 0, "with") {
            true => (0..all.len()).find(is_first),
            false => Some(0),
        }
    }

    /// How many columns a source has, if its text shows that.
    fn width(&self, source: &[Piece], depth: usize) -> Option<usize> {
        let at = self.start_of_query(source)?;
        let outputs = if self.is(source, at, "values") {
            self.items(source.get(at + 1)?)?
        } else if self.is(source, at, "select") {
            let all = &source[at + 1..self.end_of_outputs(source, at)];
            let outputs = all.split(|piece| piece.is(b',')).filter(|output| !output.is_empty());
            outputs.map(<[Piece]>::to_vec).collect()
        } else {
            return self.width(&self.within(source.get(at)?, depth)?, depth + 1);
        };
        let is_star = |output: &Vec<Piece>| output.last().is_some_and(|last| last.is(b'*'));
        (!outputs.iter().any(is_star)).then_some(outputs.len())
    }

    fn within(&self, brackets: &Piece, depth: usize) -> Option<Vec<Piece>> {
        with_whole_names(
            self.sql,
            (brackets.is(b'(') && depth < DEPTH_MAX).then(|| brackets.inside())?,
        )
    }

    fn end_of_outputs(&self, all: &[Piece], select: usize) -> usize {
        let ends = |at: &usize| {
            let is_within = self.is(all, at - 1, "within") || self.is(all, at - 1, "distinct");
            !is_within && AFTER_OUTPUTS.split(' ').any(|word| self.is(all, *at, word))
        };
        (select + 1..all.len()).find(ends).unwrap_or(all.len())
    }

    /// Adds these values to each row of a plain query, whose constants get their types from their columns. `None` for any other
    /// query, and then nothing has changed.
    fn rows(&mut self, all: &[Piece], named: (&TimedColumns, &[String]), values: &str, depth: usize) -> Option<()> {
        let joins = |at| ["union", "intersect", "except"].iter().any(|it| self.is(all, at, it));
        let at = self.start_of_query(all).filter(|_| !(0..all.len()).any(joins))?;
        if self.is(all, at, "select") {
            let is_distinct = self.is(all, at + 1, "distinct") && !self.is(all, at + 2, "on");
            let end = Some(self.end_of_outputs(all, at)).filter(|end| *end > at + 1 && !is_distinct)?;
            self.add(all[end - 1].at.end, values.to_owned());
        } else if self.is(all, at, "values") {
            for (row, next) in all[at + 1..].chunks(2).map(|pair| (&pair[0], pair.get(1))) {
                for (column, value) in named.1.iter().zip(self.items(row)?) {
                    self.replace(named.0, column, &value, 0);
                }
                self.add(row.at.end - 1, values.to_owned());
                if next.is_none_or(|next| !next.is(b',')) {
                    break;
                }
            }
        } else {
            self.rows(&self.within(all.get(at)?, depth)?, named, values, depth + 1)?;
        }
        Some(())
    }
}

fn listed<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    Vec::from_iter(names.into_iter().map(|name| quoted(name))).join(", ")
}
