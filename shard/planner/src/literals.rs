//! Turns the values that a simple query compares with into parameters, so that the same text with other values has the same plan.
//!
//! A plan for parameters holds for all their values. So this only has to keep the text's meaning. Where a server needs two
//! expressions to be equal, as in `GROUP BY`, it refuses the new text, and the client's own runs.

use std::ops::Range;

use synapse_shard_sql::tokens;

/// The operators whose right operand is taken out.
const COMPARISONS: [&str; 13] = [
    "=", "<", ">", "<=", ">=", "<>", "!=", "@>", "<@", "&&", "<->", "<=>", "<#>",
];
/// The types that drivers cast their strings to. Others, such as `interval hour`, may read a parameter otherwise.
const CASTS: [&str; 8] = [
    "uuid",
    "timestamptz",
    "timestamp",
    "date",
    "text",
    "bytea",
    "inet",
    "vector",
];
/// The words that get their value when a server reads them.
const CLOCK_WORDS: [&str; 4] = ["now", "today", "tomorrow", "yesterday"];
const INT4: u32 = 23;
const INT8: u32 = 20;

/// A text without those values.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Parameterised<'a> {
    /// The text.
    pub sql: String,
    /// The type of each parameter, which is 0 for a string.
    pub types: Vec<u32>,
    /// The value of each.
    pub values: Vec<&'a [u8]>,
}

struct Words<'a> {
    sql: &'a str,
    all: Vec<Range<usize>>,
}

impl<'a> Parameterised<'a> {
    /// For a text without parameters, from a session with `standard_conforming_strings`.
    #[must_use]
    pub fn of(sql: &'a str) -> Self {
        let all = tokens(sql.as_bytes()).unwrap_or_default();
        let (words, mut new, mut done, mut is_listed) = (Words { sql, all }, Parameterised::default(), 0, false);
        for at in 2..words.all.len() {
            is_listed = words.is(at - 2, "in") && words.is(at - 1, "(") || is_listed && words.goes_on_with_list(at);
            if let Some((of_type, value)) = words.value(at).filter(|_| is_listed || words.is_compared(at)) {
                new.types.push(of_type);
                new.values.push(value.as_bytes());
                new.sql += &format!("{} ${} ", &sql[done..words.all[at].start], new.values.len());
                done = words.all[at].end;
            }
        }
        new.sql += &sql[done..];
        new
    }
}

/// Whether a string of this text may stand for the present time. A statement that is prepared would keep that.
#[must_use]
pub fn may_name_time(sql: &str) -> bool {
    let strings = tokens(sql.as_bytes())
        .unwrap_or_default()
        .into_iter()
        .map(|at| &sql[at]);
    let mut words = strings
        .filter(|token| token.ends_with(['\'', '$']))
        .flat_map(|string| string.split(|letter: char| !letter.is_ascii_alphabetic()));
    words.any(|word| CLOCK_WORDS.iter().any(|clock| word.eq_ignore_ascii_case(clock)))
}

impl<'a> Words<'a> {
    fn word(&self, at: usize) -> &'a str {
        self.all.get(at).map_or("", |token| &self.sql[token.clone()])
    }

    fn is(&self, at: usize, word: &str) -> bool {
        self.word(at).eq_ignore_ascii_case(word)
    }

    /// Whether this is a comma behind a plain value, or what follows a comma.
    fn goes_on_with_list(&self, at: usize) -> bool {
        self.is(at - 1, ",") || self.is(at, ",") && self.value(at - 1).is_some()
    }

    fn is_compared(&self, at: usize) -> bool {
        let is_sign = |at: &usize| matches!(self.word(*at).as_bytes(), [sign] if b"+-*/<>=~!@#%^&|`?".contains(sign));
        let start = (0..at).rev().take_while(is_sign).last().unwrap_or(at);
        let operator = String::from_iter((start..at).map(|at| self.word(at)));
        let is_second_bound = at >= 3 && self.is(at - 1, "and") && self.is(at - 3, "between");
        COMPARISONS.contains(&&*operator)
            || ["like", "ilike", "between"].iter().any(|word| self.is(at - 1, word))
            || is_second_bound
    }

    /// The type and the text of a whole integer or a plain string.
    fn value(&self, at: usize) -> Option<(u32, &'a str)> {
        let (word, next) = (self.word(at), self.word(at + 1));
        if let Some(content) = word.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')) {
            let is_read_alike = next != ":" || CASTS.iter().any(|name| self.is(at + 3, name));
            return (is_read_alike && !next.starts_with('\'')).then_some((0, content));
        }
        let number: i64 = word.parse().ok().filter(|_| next != ".")?;
        Some((i32::try_from(number).map_or(INT8, |_| INT4), word))
    }
}

#[cfg(test)]
mod tests;
