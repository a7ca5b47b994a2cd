//! One server evaluates an `INSERT` row by row, and a split one has its keys computed first. That changes what `currval` and
//! `lastval` find, if the statement also draws from sequences.

use std::ops::Range;

use crate::pieces::pieces;
use crate::split::InsertRows;
use crate::{literal, tokens};

/// The call of a function in a text.
struct Call {
    /// As the catalogue has it.
    name: String,
    arguments: Range<usize>,
}

/// Also those within brackets. A word such as `VALUES` counts too.
fn calls(sql: &[u8], within: Range<usize>) -> Vec<Call> {
    let (mut found, mut ranges) = (Vec::new(), vec![within]);
    while let Some(range) = ranges.pop() {
        let all = pieces(sql, range).unwrap_or_default();
        for (at, brackets) in all.iter().enumerate().filter(|(_, it)| it.is(b'(') || it.is(b'[')) {
            ranges.push(brackets.inside());
            let before = all[..at]
                .last()
                .filter(|word| brackets.is(b'(') && !word.is(b',') && !word.is(b'('));
            found.extend(before.map(|word| Call {
                name: name_of(&sql[word.at.clone()]),
                arguments: brackets.inside(),
            }));
        }
    }
    found
}

fn name_of(word: &[u8]) -> String {
    match word {
        [b'"', quoted @ .., b'"'] => String::from_utf8_lossy(quoted).into_owned(),
        plain => String::from_utf8_lossy(plain).to_ascii_lowercase(),
    }
}

fn is_last_value(name: &str) -> bool {
    matches!(name, "currval" | "lastval")
}

/// Whether a text has the word `currval` or `lastval`.
#[must_use]
pub fn names_last_value(sql: &[u8]) -> bool {
    let mut words = tokens(sql).unwrap_or_default().into_iter();
    words.any(|at| is_last_value(&name_of(&sql[at])))
}

impl InsertRows<'_> {
    fn calls_in_keys(&self, rows: &[usize]) -> Vec<Call> {
        let keys = rows.iter().filter_map(|row| self.place_of_key(*row));
        keys.flat_map(|key| calls(self.sql, key)).collect()
    }

    /// Whether computing the keys of these rows may draw. `runs_code`: the statement may call functions of the application.
    #[must_use]
    pub fn may_draw_keys(&self, rows: &[usize], runs_code: bool) -> bool {
        let is_known = |name: &str| is_last_value(name) || name == "pg_get_serial_sequence";
        let draws = |call: &Call| matches!(&*call.name, "nextval" | "setval") || runs_code && !is_known(&call.name);
        rows.iter().any(|row| self.written(*row).is_none()) || self.calls_in_keys(rows).iter().any(draws)
    }

    /// A `WHERE` for [`InsertRows::keys_of`]. It fails if these keys read a sequence from which one server would have drawn
    /// for another column by then. It is empty if they read none.
    #[must_use]
    pub fn check_of_reads(&self, rows: &[usize], runs_code: bool) -> Vec<u8> {
        let sequence = |call: &Call| match &*call.name {
            "currval" | "nextval" => [b"(", &self.sql[call.arguments.clone()], b")::pg_catalog.regclass"].concat(),
            _ => b"NULL".to_vec(),
        };
        let list = |mut items: Vec<Vec<u8>>| {
            items.sort();
            items.dedup();
            items.join(&b',')
        };
        let may_read = |call: &&Call| is_last_value(&call.name) || runs_code && call.name != "pg_get_serial_sequence";
        let read = list(self.calls_in_keys(rows).iter().filter(may_read).map(sequence).collect());
        if read.is_empty() {
            return read;
        }
        let is_key =
            |row, item: &Range<usize>| rows.binary_search(&row).is_ok() && self.place_of_key(row) == Some(item.clone());
        let others = self.rows.iter().enumerate().flat_map(|(row, items)| {
            let others = items.iter().filter(move |item| !is_key(row, item));
            others.flat_map(|item| calls(self.sql, item.clone()))
        });
        let (draws, others): (Vec<_>, Vec<_>) = others.partition(|call| call.name == "nextval");
        let (table, has_several) = (literal(&self.split.table), self.rows.len() > 1);
        [
            format!(" WHERE synapse.require_no_draw({table}, {has_several}, ARRAY[").as_bytes(),
            &read,
            b"]::pg_catalog.regclass[], ARRAY[",
            &list(draws.iter().map(sequence).collect()),
            b"]::pg_catalog.regclass[], ARRAY[",
            &list(others.iter().map(|call| literal(&call.name).into_bytes()).collect()),
            b"]::pg_catalog.name[])",
        ]
        .concat()
    }
}
