//! A column's default reads the clock of its own server. So a write spells such a default out, with the first cell's clock.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Edit, Redirects};
use crate::pieces::{Piece, pieces};
use crate::{Token, quoted};

/// What can follow the outputs of a `SELECT` within an `INSERT`.
const AFTER_OUTPUTS: &str =
    "from where group having window order limit offset fetch for union intersect except on returning";
/// Each level reads the text within its brackets again.
const DEPTH_MAX: usize = 32;

/// The columns of a table in their order, each with its default if that reads the clock.
pub type TimedColumns = Arc<Vec<(String, Option<String>)>>;

/// The tables with such defaults, by their bare names. Each comes with the schemas that have it in this form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timed(pub HashMap<String, Vec<(Vec<String>, TimedColumns)>>);

/// Those of them that a text writes, each with its name as the text has it.
pub type TimedTables = Vec<([Option<String>; 2], TimedColumns)>;

struct Writes<'a> {
    sql: &'a [u8],
    tables: &'a TimedTables,
    edits: Vec<Edit>,
}

/// What has to be added to a text that the grammar has read.
pub(super) fn edits(sql: &[u8], tables: &TimedTables) -> Vec<Edit> {
    let edits = Vec::new();
    let (mut writes, mut start, mut at) = (Writes { sql, tables, edits }, 0, 0);
    while let Some(token) = Token::first(&sql[at..]) {
        if sql[at] == b';' {
            writes.statement(start..at, 0);
            start = at + 1;
        }
        at += token.length;
    }
    writes.statement(start..sql.len(), 0);
    writes.edits
}

fn spelled(default: &str) -> String {
    let text = Redirects::CLOCK.apply(format!("({default})").as_bytes(), &TimedTables::new());
    String::from_utf8_lossy(&text.sql).into_owned()
}

impl<'a> Writes<'a> {
    fn is(&self, all: &[Piece], at: usize, word: &str) -> bool {
        let is_label = at > 0 && at < all.len() && (all[at - 1].is(b'.') || all[at - 1].is_word(self.sql, "as"));
        all.get(at).is_some_and(|piece| piece.is_word(self.sql, word)) && !is_label
    }

    fn name(&self, piece: &Piece) -> String {
        let word = String::from_utf8_lossy(&self.sql[piece.at.clone()]);
        match word.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            Some(name) => name.replace("\"\"", "\""),
            None => word.to_ascii_lowercase(),
        }
    }

    /// The items between the commas within these brackets.
    fn items(&self, brackets: &Piece) -> Option<Vec<Vec<Piece>>> {
        let inside = pieces(self.sql, brackets.is(b'(').then(|| brackets.inside())?)?;
        Some(inside.split(|piece| piece.is(b',')).map(<[Piece]>::to_vec).collect())
    }

    fn add(&mut self, at: usize, text: String) {
        self.edits.push((at..at, text.into_bytes()));
    }

    /// The table whose name begins here, and the place after that name.
    fn table(&self, all: &[Piece], mut at: usize) -> Option<(&'a TimedColumns, usize)> {
        at += usize::from(self.is(all, at, "only"));
        let mut name = [None, Some(self.name(all.get(at)?))];
        while all.get(at + 1).is_some_and(|piece| piece.is(b'.')) {
            at += 2;
            name = [name[1].take(), Some(self.name(all.get(at)?))];
        }
        let (_, columns) = self.tables.iter().find(|(known, _)| *known == name)?;
        Some((columns, at + 1))
    }

    fn statement(&mut self, within: Range<usize>, depth: usize) {
        let (all, mut target) = (pieces(self.sql, within).unwrap_or_default(), None);
        for at in 0..all.len() {
            let is = |offset: usize, word| self.is(&all, at + offset, word);
            if all[at].is(b'(') && depth < DEPTH_MAX && at > 0 && !all[at - 1].is(b',') {
                self.statement(all[at].inside(), depth + 1);
            } else if is(0, "into") && at > 0 {
                target = self.table(&all, at + 1);
                if let Some((columns, after)) = target.filter(|_| self.is(&all, at - 1, "insert")) {
                    let has_alias = all.get(after).is_some_and(|piece| piece.is_word(self.sql, "as"));
                    self.insert(columns, &all[all.len().min(after + 2 * usize::from(has_alias))..]);
                }
            } else if is(0, "update") && !is(1, "set") && target.is_none() {
                target = self.table(&all, at + 1);
            } else if let Some((columns, _)) = target {
                if is(0, "insert") && self.is(&all, at - 1, "then") {
                    self.insert(columns, &all[at + 1..]);
                } else if is(0, "default") && all[at - 1].is(b'=') {
                    self.replace(columns, &self.name(&all[at - 2]), &all[at..=at]);
                }
            }
        }
    }

    /// The word `DEFAULT` for this column.
    fn replace(&mut self, columns: &TimedColumns, column: &str, value: &[Piece]) {
        let default = columns
            .iter()
            .find_map(|(name, it)| it.as_ref().filter(|_| name == column));
        if let (Some(default), [word]) = (default, value)
            && word.is_word(self.sql, "default")
        {
            self.edits.push((word.at.clone(), spelled(default).into_bytes()));
        }
    }

    /// `all` begins behind the table's name. Nothing changes unless all is understood.
    fn insert(&mut self, columns: &TimedColumns, all: &[Piece]) {
        let before = self.edits.len();
        if self.try_insert(columns, all).is_none() {
            self.edits.truncate(before);
        }
    }

    fn try_insert(&mut self, columns: &TimedColumns, all: &[Piece]) -> Option<()> {
        let begins_query = |items: &[Vec<Piece>]| {
            let words = ["select", "with", "table"];
            items[0]
                .first()
                .is_none_or(|it| it.is(b'(') || words.iter().any(|word| it.is_word(self.sql, word)))
        };
        let list = self.items(all.first()?).filter(|items| !begins_query(items));
        let rest = &all[usize::from(list.is_some())..];
        let source = rest.get(3 * usize::from(self.is(rest, 0, "overriding"))..)?;
        let is_default = self.is(source, 0, "default");
        let named = match &list {
            Some(items) => items
                .iter()
                .map(|item| Some(self.name(item.first()?)))
                .collect::<Option<_>>()?,
            None if is_default => Vec::new(),
            None => Vec::from_iter(columns.iter().take(self.width(source)?).map(|(name, _)| name.clone())),
        };
        let (mut names, mut values) = (String::new(), String::new());
        for (name, default) in columns.iter().filter(|(name, _)| !named.contains(name)) {
            if let Some(default) = default {
                names += &format!(", {}", quoted(name));
                values += &format!(", {}", spelled(default));
            }
        }
        match (&list, is_default) {
            (_, true) => {
                let text = format!("({}) VALUES ({})", names.get(2..)?, values.get(2..)?);
                self.edits
                    .push((source[0].at.start..source.get(1)?.at.end, text.into_bytes()));
                return Some(());
            }
            _ if names.is_empty() => {}
            (Some(_), _) => self.add(all[0].at.end - 1, names),
            (None, _) => {
                let own = Vec::from_iter(named.iter().map(|name| quoted(name))).join(", ");
                self.add(all[0].at.start, format!("({own}{names}) "));
            }
        }
        self.rows(source, (columns, &named), &values, 0)
    }

    /// How many columns the first row of a source has.
    fn width(&self, source: &[Piece]) -> Option<usize> {
        if self.is(source, 0, "values") {
            return Some(self.items(source.get(1)?)?.len());
        }
        let select = (0..source.len()).find(|at| self.is(source, *at, "select"))?;
        let outputs = source[select + 1..self.end_of_outputs(source, select)].split(|piece| piece.is(b','));
        let is_one = |output: &[Piece]| output.last().filter(|last| !last.is(b'*')).map(drop);
        Some(outputs.map(is_one).collect::<Option<Vec<()>>>()?.len())
    }

    fn end_of_outputs(&self, all: &[Piece], select: usize) -> usize {
        let ends = |at: &usize| {
            let is_within = self.is(all, at - 1, "within") || self.is(all, at - 1, "distinct");
            !is_within && AFTER_OUTPUTS.split(' ').any(|word| self.is(all, *at, word))
        };
        (select + 1..all.len()).find(ends).unwrap_or(all.len())
    }

    /// Adds these values to each row of a query, and to each arm of its set operations.
    fn rows(&mut self, all: &[Piece], named: (&TimedColumns, &[String]), values: &str, depth: usize) -> Option<()> {
        let is_first = |at: &usize| ["select", "values", "table"].iter().any(|word| self.is(all, *at, word));
        let mut at = match self.is(all, 0, "with") {
            true => (0..all.len()).find(is_first)?,
            false => 0,
        };
        loop {
            if self.is(all, at, "select") {
                let end = Some(self.end_of_outputs(all, at)).filter(|end| *end > at + 1)?;
                self.add(all[end - 1].at.end, values.to_owned());
            } else if self.is(all, at, "values") {
                for (row, next) in all[at + 1..].chunks(2).map(|pair| (&pair[0], pair.get(1))) {
                    for (column, value) in named.1.iter().zip(self.items(row)?) {
                        self.replace(named.0, column, &value);
                    }
                    self.add(row.at.end - 1, values.to_owned());
                    if next.is_none_or(|next| !next.is(b',')) {
                        break;
                    }
                }
            } else {
                let arm = all.get(at).filter(|arm| arm.is(b'(') && depth < DEPTH_MAX)?;
                self.rows(&pieces(self.sql, arm.inside())?, named, values, depth + 1)?;
            }
            let joins = |at: &usize| {
                ["union", "intersect", "except"]
                    .iter()
                    .any(|word| self.is(all, *at, word))
            };
            let Some(operator) = (at + 1..all.len()).find(joins) else {
                return Some(());
            };
            at = operator + 1 + usize::from(["all", "distinct"].iter().any(|word| self.is(all, operator + 1, word)));
        }
    }
}
