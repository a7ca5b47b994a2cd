//! Functions of PostgreSQL that know only their own server. A text calls those of the schema `synapse` instead, which have the
//! same names. So the columns of its result keep theirs.

mod defaults;
mod identifiers;
mod moments;
mod targets;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

pub use defaults::{Timed, TimedColumns, TimedTable, TimedTables, hidden_widths};
pub use moments::Moments;
use pg_raw_parse::Node;
use pg_raw_parse::raw::SQLValueFunctionOp as Op;
pub(crate) use targets::fills_rows_from_clock;
pub use targets::{Defaults, Target};

use crate::tokens;
use crate::tree::function_name;

/// The key words for the transaction's time, each with its type.
const KEYWORDS: [(&str, &str); 5] = [
    ("current_timestamp", "timestamptz"),
    ("localtimestamp", "timestamp"),
    ("current_date", "date"),
    ("current_time", "timetz"),
    ("localtime", "time"),
];
const FUNCTIONS: [(&str, Redirects); 4] = [
    ("now", Redirects::CLOCK),
    ("transaction_timestamp", Redirects::CLOCK),
    ("nextval", Redirects::DRAWS),
    ("setval", Redirects::SETS),
];
/// The words that a value can follow. After any other word, such a key word is a column's label.
const BEFORE_VALUE: &str = "all and asymmetric between both by case distinct else escape for from having ilike in join lateral \
    leading like not on or placing returning select symmetric then to trailing variadic when where zone";

/// A byte range of a text, and its replacement.
type Edit = (Range<usize>, Vec<u8>);

/// Some of these functions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Redirects(u8);

/// A text with other calls.
#[derive(Clone, Debug)]
pub struct Redirected {
    /// The new text.
    pub sql: Vec<u8>,
    /// Each replaced range of the client's text, with the length of its replacement.
    edits: Vec<(Range<usize>, usize)>,
}

impl Redirects {
    /// None.
    pub const NONE: Self = Redirects(0);
    /// `now()` and its like. Each further cell of a transaction has begun later than the first.
    pub const CLOCK: Self = Redirects(1);
    /// `nextval`. A cell that borrows has to keep to its block.
    pub const DRAWS: Self = Redirects(2);
    /// `setval`. The cells that borrow have to hear of it.
    pub const SETS: Self = Redirects(4);
    /// All three.
    pub const CALLS: Self = Redirects(7);
    /// The defaults of columns that call a function of [`Redirects::CLOCK`].
    pub const DEFAULTS: Self = Redirects(8);

    /// What this node of a tree calls.
    #[must_use]
    pub fn of(node: Node<'_>) -> Self {
        match node {
            Node::SQLValueFunction(function) if function.op < Op::SVFOP_CURRENT_ROLE => Self::CLOCK,
            Node::FuncCall(call) => {
                let mut schemas = call.funcname().iter().rev().skip(1);
                let is_built_in = schemas
                    .next()
                    .is_none_or(|schema| schema.as_str() == Some("pg_catalog"));
                let found = FUNCTIONS
                    .iter()
                    .find(|(name, _)| is_built_in && *name == function_name(call));
                found.map_or(Self::NONE, |(_, kind)| *kind)
            }
            _ => Self::NONE,
        }
    }

    /// These too, if the condition holds.
    #[must_use]
    pub fn with(self, these: Self, condition: bool) -> Self {
        Redirects(self.0 | if condition { these.0 } else { 0 })
    }

    /// Those that both have.
    #[must_use]
    pub fn among(self, other: Self) -> Self {
        Redirects(self.0 & other.0)
    }

    /// Another one for each text that [`Redirects::apply`] makes of one.
    #[must_use]
    pub fn number(self, tables: &TimedTables) -> u64 {
        let mut digest = DefaultHasher::new();
        if self.among(Self::DEFAULTS) != Self::NONE {
            (self.0, tables).hash(&mut digest);
            return digest.finish();
        }
        self.0.into()
    }

    /// The text with the calls of the schema `synapse`. It must be one that the grammar has read, and `tables` are those of
    /// its [route](crate::Defaults::timed).
    #[must_use]
    pub fn apply(self, sql: &[u8], tables: &TimedTables) -> Redirected {
        let all = tokens(sql).unwrap_or_default();
        let words = Words { sql, all: &all };
        let keyword = |at| words.keyword(at).filter(|_| self.among(Self::CLOCK) != Self::NONE);
        let calls = (1..all.len()).filter_map(|at| words.call(at, self).or_else(|| keyword(at)));
        let in_bytes = |at: Range<usize>| all[at.start].start..all[at.end - 1].end;
        let mut places = Vec::from_iter(calls.map(|(at, call)| (in_bytes(at), call.into_bytes())));
        if self.among(Self::DEFAULTS) != Self::NONE {
            places.extend(defaults::edits(sql, tables));
            places.sort_by_key(|(at, _)| (at.start, at.end));
        }
        Redirected {
            edits: places.iter().map(|(at, call)| (at.clone(), call.len())).collect(),
            sql: replaced(sql, places.into_iter()),
        }
    }
}

impl Redirected {
    /// Where this offset of the client's text is now.
    #[must_use]
    pub fn offset(&self, of_client: usize) -> usize {
        let before = self.edits.iter().take_while(|(at, _)| at.end <= of_client);
        before.fold(of_client, |offset, (at, length)| offset + length - at.len())
    }

    /// The position that the client's text has for this one. Positions count characters from 1.
    #[must_use]
    pub fn position_for_client(&self, position: usize) -> usize {
        let starts = self.sql.iter().enumerate().filter(|(_, byte)| *byte & 0xC0 != 0x80);
        let byte = starts.map(|(at, _)| at).nth(position.saturating_sub(1));
        let (byte, mut added, mut removed) = (byte.unwrap_or(self.sql.len()), 0, 0);
        for (at, length) in &self.edits {
            let start = at.start + added - removed;
            if byte < start + length {
                added += byte.saturating_sub(start);
                break;
            }
            (added, removed) = (added + length, removed + at.len());
        }
        (position + removed).saturating_sub(added)
    }
}

/// The text with other bytes in these places, which come in their order.
fn replaced(text: &[u8], places: impl Iterator<Item = Edit>) -> Vec<u8> {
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
        self.name_of_call(at, name).filter(|_| self.is(at + 2, ")"))
    }

    /// The same with any arguments.
    fn name_of_call(&self, at: usize, name: &str) -> Option<Range<usize>> {
        let start = match self.is(at - 1, ".") {
            true => at.checked_sub(2).filter(|schema| self.is_name(*schema, "pg_catalog"))?,
            false => at,
        };
        (self.is_name(at, name) && self.is(at + 1, "(")).then_some(start..at + 1)
    }

    /// Whether a value can begin here.
    fn is_value(&self, at: usize) -> bool {
        let is_sign = |byte| b"([,+-*/<>=~!@#%^&|`?:".contains(byte);
        self.word(at - 1).iter().all(is_sign) || BEFORE_VALUE.split(' ').any(|word| self.is(at - 1, word))
    }

    fn call(&self, at: usize, wanted: Redirects) -> Option<(Range<usize>, String)> {
        FUNCTIONS.into_iter().find_map(|(name, kind)| {
            let tokens = match kind.among(wanted) {
                Redirects::NONE => None,
                Redirects::CLOCK => self.call_of(at, name),
                _ => self.name_of_call(at, name),
            };
            Some((tokens?, format!(" synapse.{name}")))
        })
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
