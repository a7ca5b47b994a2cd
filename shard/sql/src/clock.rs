//! Gives the cells of a divided `INSERT` one `now()`.

mod moments;

use std::ops::Range;

pub use moments::Moments;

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
pub fn with_one_clock(sql: &[u8]) -> Vec<u8> {
    let all = tokens(sql).unwrap_or_default();
    let words = Words { sql, all: &all };
    let calls = (1..all.len()).filter_map(|at| words.call(at).or_else(|| words.keyword(at)));
    let in_bytes = |at: Range<usize>| all[at.start].start..all[at.end - 1].end;
    replaced(sql, calls.map(|(at, call)| (in_bytes(at), call.into_bytes())))
}

/// The text with other bytes in these places, which come in their order.
fn replaced(text: &[u8], places: impl Iterator<Item = (Range<usize>, Vec<u8>)>) -> Vec<u8> {
    let (mut edited, mut done) = (Vec::with_capacity(text.len()), 0);
    for (at, bytes) in places {
        edited.extend_from_slice(&text[done..at.start]);
        edited.extend(bytes);
        done = at.end;
    }
    edited.extend_from_slice(&text[done..]);
    edited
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

    /// The tokens of the name, if this is a call of that function of PostgreSQL without arguments.
    fn call_of(&self, at: usize, name: &str) -> Option<Range<usize>> {
        let start = match self.is(at - 1, ".") {
            true => at.checked_sub(2).filter(|schema| self.is_name(*schema, "pg_catalog"))?,
            false => at,
        };
        (self.is_name(at, name) && self.is(at + 1, "(") && self.is(at + 2, ")")).then_some(start..at + 1)
    }

    /// Whether a value can begin here.
    fn is_value(&self, at: usize) -> bool {
        let is_sign = |byte| b"([,+-*/<>=~!@#%^&|`?:".contains(byte);
        self.word(at - 1).iter().all(is_sign) || BEFORE_VALUE.split(' ').any(|word| self.is(at - 1, word))
    }

    fn call(&self, at: usize) -> Option<(Range<usize>, String)> {
        let call = |name| Some((self.call_of(at, name)?, format!(" synapse.{name}")));
        ["now", "transaction_timestamp"].into_iter().find_map(call)
    }

    fn keyword(&self, at: usize) -> Option<(Range<usize>, String)> {
        let (name, of_type) = KEYWORDS.into_iter().find(|(name, _)| self.is(at, name))?;
        let is_value = self.is_value(at);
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
