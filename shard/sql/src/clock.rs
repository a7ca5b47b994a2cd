//! Gives the cells of a divided `INSERT` one `now()`.

use std::ops::Range;

use crate::tokens;

/// The key words for the transaction's time, each with its type.
const KEYWORDS: [(&str, &str); 5] = [
    ("current_timestamp", "timestamptz"),
    ("localtimestamp", "timestamp"),
    ("current_date", "date"),
    ("current_time", "timetz"),
    ("localtime", "time"),
];
/// The words that a value can follow. After any other word, such a key word is a column's label.
const BEFORE_VALUE: &str = "all and asymmetric between both by case distinct else escape for from ilike in leading like \
    not on or placing returning select symmetric then to trailing variadic when where zone";

/// The text with the clock of the transaction's first cell, which each further one has begun later than.
#[must_use]
pub fn with_one_clock(sql: Vec<u8>) -> Vec<u8> {
    let all = tokens(&sql).unwrap_or_default();
    let (words, mut edited, mut done) = (Words { sql: &sql, all: &all }, Vec::new(), 0);
    for (replaced, call) in (1..all.len()).filter_map(|at| words.call(at).or_else(|| words.keyword(at))) {
        edited.extend([&sql[done..all[replaced.start].start], call.as_bytes()].concat());
        done = all[replaced.end - 1].end;
    }
    if done == 0 {
        sql
    } else {
        [&edited, &sql[done..]].concat()
    }
}

/// The tokens of a text. Its methods return the tokens to replace, and with what.
struct Words<'a> {
    sql: &'a [u8],
    all: &'a [Range<usize>],
}

impl Words<'_> {
    fn word(&self, at: usize) -> &[u8] {
        self.all.get(at).map_or(&[], |token| &self.sql[token.clone()])
    }

    fn is(&self, at: usize, word: &str) -> bool {
        self.word(at).eq_ignore_ascii_case(word.as_bytes())
    }

    fn is_name(&self, at: usize, name: &str) -> bool {
        let quoted = self
            .word(at)
            .strip_prefix(b"\"")
            .and_then(|rest| rest.strip_suffix(b"\""));
        self.is(at, name) || quoted == Some(name.as_bytes())
    }

    fn call(&self, at: usize) -> Option<(Range<usize>, String)> {
        let name = ["now", "transaction_timestamp"]
            .into_iter()
            .find(|name| self.is_name(at, name))?;
        let start = match self.is(at - 1, ".") {
            true => at.checked_sub(2).filter(|schema| self.is_name(*schema, "pg_catalog"))?,
            false => at,
        };
        (self.is(at + 1, "(") && self.is(at + 2, ")")).then(|| (start..at + 1, format!(" synapse.{name}")))
    }

    fn keyword(&self, at: usize) -> Option<(Range<usize>, String)> {
        let (name, of_type) = KEYWORDS.into_iter().find(|(name, _)| self.is(at, name))?;
        let follows_sign = self
            .word(at - 1)
            .iter()
            .all(|byte| b"([,+-*/<>=~!@#%^&|`?:".contains(byte));
        let is_value = follows_sign || BEFORE_VALUE.split(' ').any(|word| self.is(at - 1, word));
        is_value.then(|| match self.is(at + 1, "(") && self.is(at + 3, ")") {
            true => {
                let digits = String::from_utf8_lossy(self.word(at + 2));
                let cast = format!("CAST(synapse.{name}() AS pg_catalog.{of_type}({digits}))");
                (at..at + 4, cast)
            }
            false => (at..at + 1, format!("synapse.{name}()")),
        })
    }
}

#[cfg(test)]
mod tests;
