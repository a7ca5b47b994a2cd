//! A statement with the values of its parameters.

use crate::names::Named;
use crate::requests::NO_ARGUMENTS;
use crate::wire::{formats, numbers, text, values};

const INTEGERS: [u32; 3] = [21, 23, 20];
/// `date`, `time`, `timestamp`, `timestamptz` and `timetz`.
const TIMES: [u32; 5] = [1082, 1083, 1114, 1184, 1266];

/// A statement with the values of its parameters.
#[derive(Clone, Debug, Default)]
pub struct Bound {
    /// The statement's text.
    pub sql: Vec<u8>,
    /// The types of its first parameters, by the numbers that the client knows.
    pub types: Vec<u32>,
    /// The rest of its `Bind`.
    pub(crate) rest: Vec<u8>,
    /// See [`Bound::kept_as`].
    pub(crate) id: Option<u128>,
}

/// A [`Bound`] that borrows the client's messages.
#[derive(Debug, Default)]
pub struct Arguments<'a> {
    /// The statement's text.
    pub sql: &'a [u8],
    /// The types of the parameters, as far as they are known.
    pub types: Vec<u32>,
    /// The rest of a `Bind`. It is empty for a `Query`.
    pub bound: &'a [u8],
}

/// In which formats a statement gives its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Results {
    /// All as text.
    Text,
    /// As the client has asked.
    Clients,
    /// The same, and a further column of the type `text`, which has the same bytes in both formats.
    ClientsAndText,
}

impl Bound {
    /// A statement of ours, with these values as text.
    #[must_use]
    pub fn of(sql: &str, values: &[&[u8]]) -> Self {
        let rest = NO_ARGUMENTS.to_vec();
        Bound {
            rest,
            ..Bound::default()
        }
        .with(sql, values, Results::Text)
    }

    /// Another text with the same parameters, and these further ones as text.
    #[must_use]
    pub fn with(&self, sql: &str, further: &[&[u8]], results: Results) -> Self {
        let (codes, rest) = formats(&self.rest).unwrap_or_default();
        let (count, length) = values(rest).fold((0, 2), |(count, at), value| {
            (count + 1, at + 4 + value.map_or(0, <[u8]>::len))
        });
        let all = u16::try_from(count + further.len()).unwrap_or(u16::MAX).to_be_bytes();
        let mut bytes =
            Vec::with_capacity(self.rest.len() + further.iter().map(|value| value.len() + 6).sum::<usize>());
        bytes.extend(all);
        bytes.extend((0..count).flat_map(|at| *codes.get(at).or(codes.first()).unwrap_or(&[0; 2])));
        bytes.extend(further.iter().flat_map(|_| [0; 2]).chain(all));
        bytes.extend(rest.get(2..length).unwrap_or_default());
        for value in further {
            bytes.extend(u32::try_from(value.len()).unwrap_or(u32::MAX).to_be_bytes());
            bytes.extend_from_slice(value);
        }
        let asked = rest.get(length..).unwrap_or(&[0; 2]);
        match (results, formats(asked)) {
            (Results::Text, _) => bytes.extend([0; 2]),
            // A single code counts for all columns.
            (Results::ClientsAndText, Some((codes @ [_, _, ..], _))) => {
                bytes.extend(u16::try_from(codes.len() + 1).unwrap_or(u16::MAX).to_be_bytes());
                bytes.extend(codes.as_flattened().iter().chain(&[0; 2]));
            }
            (Results::Clients | Results::ClientsAndText, _) => bytes.extend(asked),
        }
        Bound {
            sql: sql.into(),
            types: self.types.clone(),
            rest: bytes,
            id: None,
        }
    }

    /// With a number, each connection keeps the statement prepared. No other text or types may have that number.
    #[must_use]
    pub fn kept_as(self, id: Option<u128>) -> Self {
        Bound { id, ..self }
    }

    /// Whether its `Bind` has a value and a format for each parameter.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        formats(&self.rest).is_some_and(|(codes, rest)| {
            let said = rest.first_chunk().map(|count| usize::from(u16::from_be_bytes(*count)));
            let count = self.types.len();
            said == Some(count) && values(rest).count() == count && (codes.len() <= 1 || codes.len() == count)
        })
    }

    /// The number in a parameter, which is `u64::MAX` for NULL. `None` unless it is a plain one.
    #[must_use]
    pub fn count(&self, at: usize) -> Option<u64> {
        let (codes, rest) = formats(&self.rest)?;
        let number = match (values(rest).nth(at)?, codes.get(at).or(codes.first())) {
            (None, _) => return Some(u64::MAX),
            (Some(value), Some([0, 1])) if INTEGERS.contains(self.types.get(at)?) => {
                let sign = -i64::from(*value.first()? >> 7);
                value.iter().fold(sign, |all, byte| all << 8 | i64::from(*byte))
            }
            (Some(_), Some([0, 1])) => return None,
            (Some(value), _) => str::from_utf8(value.trim_ascii()).ok()?.parse().ok()?,
        };
        u64::try_from(number).ok()
    }

    /// Whether a parameter is a time with the value `now`.
    #[must_use]
    pub fn has_now(&self) -> bool {
        let given = formats(&self.rest).into_iter().flat_map(|(_, rest)| values(rest));
        given.zip(&self.types).any(|(value, of_type)| {
            TIMES.contains(of_type) && value.is_some_and(|value| value.trim_ascii().eq_ignore_ascii_case(b"now"))
        })
    }

    /// The statement's text, types and values.
    #[must_use]
    pub fn arguments(&self) -> Arguments<'_> {
        Arguments {
            sql: &self.sql,
            types: self.types.clone(),
            bound: &self.rest,
        }
    }
}

impl<'a> Arguments<'a> {
    /// A `Query` has only its text.
    #[must_use]
    pub fn of_query(sql: &'a [u8]) -> Self {
        Arguments {
            sql,
            ..Arguments::default()
        }
    }

    /// The statement of a `Bind`, with the rest of that message.
    #[must_use]
    pub fn of_bind(named: &'a Named, bound: &'a [u8]) -> Self {
        let (sql, declared) = text(&named.statement.definition);
        let described = named.shape.get().map(|shape| shape.parameters.to_vec());
        let types = described.unwrap_or_else(|| numbers(declared).collect());
        Arguments { sql, types, bound }
    }

    /// A copy that outlasts the messages.
    #[must_use]
    pub fn to_bound(&self) -> Bound {
        Bound {
            sql: self.sql.to_vec(),
            types: self.types.clone(),
            rest: self.bound.to_vec(),
            id: None,
        }
    }

    /// The rest of a `Parse` for the statement.
    pub(crate) fn definition(&self) -> Vec<u8> {
        [self.sql, b"\0", &self.type_list()].concat()
    }

    pub(crate) fn type_list(&self) -> Vec<u8> {
        let count = u16::try_from(self.types.len()).unwrap_or_default().to_be_bytes();
        let types = self.types.iter().flat_map(|number| number.to_be_bytes());
        count.into_iter().chain(types).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_further_column_gets_a_format_only_where_each_has_one() {
        let results = |asked: &[u8]| {
            let rest = [&[0; 4], asked].concat();
            let statement = Bound {
                rest,
                ..Bound::default()
            };
            statement.with("", &[], Results::ClientsAndText).rest.split_off(4)
        };
        assert_eq!(results(&[0, 0]), [0, 0]);
        assert_eq!(results(&[0, 1, 0, 1]), [0, 1, 0, 1]);
        assert_eq!(results(&[0, 2, 0, 1, 0, 0]), [0, 3, 0, 1, 0, 0, 0, 0]);
    }
}
