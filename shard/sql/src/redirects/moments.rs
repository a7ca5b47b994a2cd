//! `'now'` and `statement_timestamp()` in a divided `INSERT`. Only a server knows whether that word is a time or a text.

use std::ops::Range;

use super::{Words, replaced};
use crate::tokens;

/// What can stand around the word in a string, an array or a range.
const AROUND: &[u8] = b"'$\"[](){},";
/// Types below this number are the same on all servers.
const FIRST_OWN_TYPE: u32 = 10_000;

/// The places of a statement that may take the time of the server that reads it.
#[derive(Debug)]
pub struct Moments<'a> {
    sql: &'a [u8],
    /// The types of its parameters.
    types: &'a [u32],
    places: Vec<(Range<usize>, Moment)>,
}

#[derive(Debug)]
enum Moment {
    Statement,
    /// A string with the word, behind the name of a type of times.
    Time,
    /// A string or a parameter with the word: its value as SQL, and its type or 0.
    Unknown(Vec<u8>, u32),
}

impl<'a> Moments<'a> {
    /// `None` if the statement has no such place. `values` are those of its parameters.
    #[must_use]
    pub fn of(sql: &'a [u8], types: &'a [u32], values: &[Option<&[u8]>]) -> Option<Self> {
        let all = tokens(sql)?;
        let words = Words { sql, all: &all };
        let place = |at: usize| {
            if let Some(call) = words.call_of(at, "statement_timestamp") {
                return Some((all[call.start].start..all[at + 2].end, Moment::Statement));
            }
            let moment = parameter(&words, at, types, values).or_else(|| string(&words, at))?;
            Some((all[at].clone(), moment))
        };
        let places = Vec::from_iter((1..all.len()).filter_map(place));
        (!places.is_empty()).then_some(Moments { sql, types, places })
    }

    /// The arguments of `synapse.moments`: the statement with a further parameter for each word whose type is unknown, and the
    /// types of all parameters.
    #[must_use]
    pub fn question(&self) -> [Vec<u8>; 2] {
        let mut types = self.types.to_vec();
        let parameters = self.places.iter().filter_map(|(at, moment)| match moment {
            Moment::Unknown(_, of_type) => {
                types.push(*of_type);
                Some((at.clone(), format!(" ${} ", types.len()).into_bytes()))
            }
            Moment::Statement | Moment::Time => None,
        });
        let sql = replaced(self.sql, parameters);
        let portable = |number: &u32| if *number < FIRST_OWN_TYPE { *number } else { 0 }.to_string();
        let types = Vec::from_iter(types.iter().map(portable)).join(",");
        [sql, format!("{{{types}}}").into_bytes()]
    }

    /// The statement with the times that `synapse.moments` has given. `are_times` has a 1 or a 0 for each parameter.
    #[must_use]
    pub fn fixed(&self, transaction: &[u8], statement: &[u8], are_times: &[u8]) -> Vec<u8> {
        let mut are_times = are_times.iter().skip(self.types.len());
        let values = self.places.iter().filter_map(|(at, moment)| {
            let value = match moment {
                // The subquery keeps the name of a column in `RETURNING`.
                Moment::Statement => [
                    b"(SELECT '",
                    statement,
                    b"'::pg_catalog.timestamptz AS statement_timestamp)",
                ]
                .concat(),
                Moment::Time => with_time(&self.sql[at.clone()], transaction),
                Moment::Unknown(value, _) => {
                    (are_times.next() == Some(&b'1')).then(|| with_time(value, transaction))?
                }
            };
            Some((at.clone(), value))
        });
        replaced(self.sql, values)
    }
}

/// Where a text has the word as a whole value.
fn nows(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let pieces = text.split(|byte| AROUND.contains(byte)).scan(0, |start, piece| {
        let at = *start..*start + piece.len();
        *start = at.end + 1;
        Some(at)
    });
    pieces.filter(|at| text[at.clone()].trim_ascii().eq_ignore_ascii_case(b"now"))
}

fn with_time(text: &[u8], time: &[u8]) -> Vec<u8> {
    replaced(text, nows(text).map(|at| (at, time.to_vec())))
}

fn parameter(words: &Words<'_>, at: usize, types: &[u32], values: &[Option<&[u8]>]) -> Option<Moment> {
    let number = str::from_utf8(words.word(at).strip_prefix(b"$")?).ok()?;
    let number = number.parse::<usize>().ok()?.checked_sub(1)?;
    // No text of a time has these bytes.
    let value = (*values.get(number)?).filter(|value| !value.iter().any(|byte| b"\0'\\".contains(byte)))?;
    nows(value).next()?;
    // A driver may send a text that the statement casts.
    let of_type = types.get(number).filter(|_| !words.is(at + 1, ":"));
    let sql = [b" '", value, b"' "].concat();
    Some(Moment::Unknown(sql, of_type.copied().unwrap_or(0)))
}

fn string(words: &Words<'_>, at: usize) -> Option<Moment> {
    let text = words.word(at);
    let is_string = |text: &[u8]| text.len() > 1 && matches!(text.last(), Some(b'\'' | b'$'));
    // A doubled quote or a line break joins two strings.
    if !is_string(text) || is_string(words.word(at - 1)) || is_string(words.word(at + 1)) {
        return None;
    }
    nows(text).next()?;
    if words.is_value(at) && !words.is(at - 1, "zone") {
        return Some(Moment::Unknown(text.to_vec(), 0));
    }
    let of_type = at.checked_sub(if words.is(at - 1, ")") { 4 } else { 1 })?;
    let of_type = words.word(of_type).to_ascii_lowercase();
    let mut beginnings = ["time", "date", "zone", "tsrange", "tstz", "tsmulti"].into_iter();
    beginnings
        .any(|beginning| of_type.starts_with(beginning.as_bytes()))
        .then_some(Moment::Time)
}
