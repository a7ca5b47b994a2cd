//! Reads the shard keys of a statement from its text and its parameters.

use std::ops::Range;

use synapse_shard_classify::{Statement, literals};
use synapse_shard_cut::{Key, KeyType, Obstacle, Origin, Route, Source, Value};
use synapse_shard_map::{Key as Hashed, Needs, Shard, ShardSet};
use synapse_shard_oids::FIRST_USER_OID;

use crate::names::Named;
use crate::wire::{formats, numbers, text, values};

/// The OIDs of the types whose equality with a key is that of the key's own type. Each is followed by its array.
const INTEGERS: [u32; 6] = [21, 1005, 23, 1007, 20, 1016];
const TEXTS: [u32; 4] = [25, 1009, 1043, 1015];
const UUIDS: [u32; 2] = [2950, 2951];
const NUMERIC: u32 = 1700;
/// The server infers the type of such a parameter.
const INFERRED: [u32; 2] = [0, 705];

/// Whether a key is a parameter without a type that the statement uses otherwise too. The first use gives it its type
/// (`parse_param.c`), and as `char(5)` or `real` it has another value.
pub(crate) fn has_key_of_other_use(statement: &Statement) -> bool {
    let Some(route) = statement.verdict.route.as_ref().filter(|it| it.shares_keys) else {
        return false;
    };
    let declared = Vec::from_iter(numbers(text(&statement.definition).1));
    let is_inferred = |at: usize| declared.get(at).is_none_or(|it| INFERRED.contains(it));
    let mut values = route.keys.iter().map(|it| &it.value);
    values.any(|it| matches!(it, Value::Parameter(at) if is_inferred(*at)))
}

/// Where the values of a statement are.
#[derive(Default)]
pub(crate) struct Arguments<'a> {
    pub(crate) sql: &'a [u8],
    /// The types of the parameters, as far as they are known.
    pub(crate) types: Vec<u32>,
    /// The rest of a `Bind`.
    pub(crate) bound: &'a [u8],
}

impl<'a> Arguments<'a> {
    pub(crate) fn of_query(sql: &'a [u8]) -> Self {
        Arguments {
            sql,
            ..Arguments::default()
        }
    }

    pub(crate) fn of_bind(named: &'a Named, bound: &'a [u8]) -> Self {
        let (sql, declared) = text(&named.statement.definition);
        let described = named.shape.get().map(|it| it.parameters.to_vec());
        let types = described.unwrap_or_else(|| numbers(declared).collect());
        Arguments { sql, types, bound }
    }

    /// The rest of a `Parse` for it.
    pub(crate) fn definition(&self) -> Vec<u8> {
        let count = u16::try_from(self.types.len()).unwrap_or_default().to_be_bytes();
        let types = Vec::from_iter(self.types.iter().flat_map(|it| it.to_be_bytes()));
        [self.sql, b"\0", &count, &types].concat()
    }

    /// What a statement needs, and why if that is all shards. `is_utf8`: the client has the encoding of the database.
    pub(crate) fn needs<'r>(&self, route: &'r Route, is_utf8: bool) -> (Needs, Option<&'r Obstacle>) {
        let shards = match &route.obstacle {
            Some(obstacle) => Err(obstacle),
            None => self.shards(route, is_utf8).ok_or(&Obstacle::Unreadable),
        };
        let needs = Needs {
            main: route.main.is_some(),
            shards: shards.unwrap_or(ShardSet::ALL),
        };
        (needs, shards.err())
    }

    fn shards(&self, route: &Route, is_utf8: bool) -> Option<ShardSet> {
        let (mut shards, mut are_read) = (Vec::new(), true);
        self.read(route, route.keys.iter(), is_utf8, &mut shards, |_, is_read| {
            are_read &= is_read
        });
        are_read.then(|| shards.into_iter().collect())
    }

    /// Adds the shards of these keys, in their order. `after` hears of each key whether it could be read.
    pub(crate) fn read<'k>(
        &self,
        route: &Route,
        keys: impl Iterator<Item = &'k Key> + Clone,
        is_utf8: bool,
        shards: &mut Vec<Shard>,
        mut after: impl FnMut(&mut Vec<Shard>, bool),
    ) {
        let has_literals = keys.clone().any(|key| matches!(key.value, Value::Literal(_)));
        let literals: Vec<Range<usize>> = has_literals.then(|| literals(self.sql)).flatten().unwrap_or_default();
        let (codes, bound) = formats(self.bound).unwrap_or_default();
        let bound = Vec::from_iter(values(bound));
        let can_compute = matches!(&route.split, Some(it) if matches!(it.source, Source::Values(_)));
        let read = |key: &Key, shards: &mut Vec<Shard>| {
            let reader = Reader {
                key,
                is_utf8,
                is_computed_in_doubt: can_compute && key.origin == Origin::Inserted,
            };
            match &key.value {
                Value::Constant(value) => reader.text(value.as_bytes(), shards),
                Value::Literal(at) => match self.sql.get(literals.get(*at)?.clone())? {
                    [b'\'', value @ .., b'\''] => reader.text(value, shards),
                    digits => reader
                        .text(digits, shards)
                        .filter(|()| key.key_type == KeyType::Integer),
                },
                // A key is never NULL, and the server refuses a parameter that is missing.
                Value::Parameter(at) => {
                    let Some(Some(value)) = bound.get(*at) else {
                        return Some(());
                    };
                    let is_binary = codes.get(*at).or(codes.first()) == Some(&[0, 1]);
                    let of_type = self.types.get(*at).copied().unwrap_or_default();
                    // Another use of the parameter may have given it its type.
                    let is_alone = || route.parameters.iter().filter(|it| *it == at).nth(1).is_none();
                    let is_readable = match of_type {
                        _ if reader.has_type(of_type) => true,
                        _ if key.origin == Origin::Inserted && !reader.may_convert(of_type) => true,
                        NUMERIC => !is_binary && key.key_type == KeyType::Integer,
                        _ => INFERRED.contains(&of_type) && (!is_binary || is_alone()),
                    };
                    match (is_readable, is_binary) {
                        (false, _) => None,
                        (true, false) => reader.text(value, shards),
                        (true, true) => reader.binary(value, shards),
                    }
                }
            }
        };
        for key in keys {
            let is_read = read(key, shards).is_some();
            after(shards, is_read);
        }
    }
}

/// Its methods return `None` for all but the plain spellings.
struct Reader<'a> {
    key: &'a Key,
    is_utf8: bool,
    /// Whether the key is stored, and a server can say how.
    is_computed_in_doubt: bool,
}

impl Reader<'_> {
    /// Whether to leave a parameter of another type to a server. An application's own type is mostly the key's domain.
    fn may_convert(&self, number: u32) -> bool {
        self.is_computed_in_doubt && number < FIRST_USER_OID && !INFERRED.contains(&number)
    }

    fn has_type(&self, number: u32) -> bool {
        match self.key.key_type {
            KeyType::Integer => INTEGERS.contains(&number),
            KeyType::Text => TEXTS.contains(&number),
            KeyType::Uuid => UUIDS.contains(&number),
        }
    }

    fn text(&self, value: &[u8], shards: &mut Vec<Shard>) -> Option<()> {
        if self.key.origin != Origin::Array {
            shards.push(self.one_text(value)?);
            return Some(());
        }
        let mut rest = value.strip_prefix(b"{")?.strip_suffix(b"}")?;
        while !rest.trim_ascii().is_empty() {
            let (element, after) = match rest.trim_ascii_start() {
                [b'"', quoted @ ..] => {
                    let end = memchr::memchr(b'"', quoted)?;
                    (Some(&quoted[..end]), quoted[end + 1..].trim_ascii_start())
                }
                plain => {
                    let (element, after) = plain.split_at(memchr::memchr(b',', plain).unwrap_or(plain.len()));
                    let element =
                        Some(element.trim_ascii()).filter(|it| !it.iter().any(|it| b"{}\"\x0b".contains(it)))?;
                    // With `array_nulls = off` it is a text.
                    let is_null = element.eq_ignore_ascii_case(b"null") && self.key.key_type != KeyType::Text;
                    (Some(element).filter(|_| !is_null), after)
                }
            };
            if let Some(element) = element {
                shards.push(self.one_text(element).filter(|_| !element.contains(&b'\\'))?);
            }
            rest = if after.is_empty() {
                after
            } else {
                after.strip_prefix(b",")?
            };
        }
        Some(())
    }

    fn one_text(&self, value: &[u8]) -> Option<Shard> {
        match self.key.key_type {
            KeyType::Integer => Some(Hashed::Integer(str::from_utf8(value.trim_ascii()).ok()?.parse().ok()?).shard()),
            KeyType::Text => self.one_binary(value),
            KeyType::Uuid => {
                let digits = Vec::from_iter(value.iter().copied().filter(|it| !b"{-}".contains(it)));
                let digits = str::from_utf8(&digits).ok().filter(|it| it.len() == 32)?;
                self.one_binary(&u128::from_str_radix(digits, 16).ok()?.to_be_bytes())
            }
        }
    }

    fn binary(&self, value: &[u8], shards: &mut Vec<Shard>) -> Option<()> {
        if self.key.origin != Origin::Array {
            shards.push(self.one_binary(value)?);
            return Some(());
        }
        // Dimensions, flags, the type of the elements, and the bounds of each dimension.
        let ([dimensions, _, of_type], _) = value.as_chunks().0.split_first_chunk()?;
        let mut rest = value.get(12 + 8 * usize::try_from(u32::from_be_bytes(*dimensions)).ok()?..)?;
        while let Some((length, after)) = rest.split_first_chunk() {
            let length = usize::try_from(i32::from_be_bytes(*length)).ok();
            let element;
            (element, rest) = after.split_at_checked(length.unwrap_or_default())?;
            if length.is_some() {
                shards.push(self.one_binary(element)?);
            }
        }
        self.has_type(u32::from_be_bytes(*of_type)).then_some(())
    }

    fn one_binary(&self, value: &[u8]) -> Option<Shard> {
        let key = match (self.key.key_type, value.len()) {
            (KeyType::Integer, 2) => Hashed::Integer(i16::from_be_bytes(value.try_into().ok()?).into()),
            (KeyType::Integer, 4) => Hashed::Integer(i32::from_be_bytes(value.try_into().ok()?).into()),
            (KeyType::Integer, _) => Hashed::Integer(i64::from_be_bytes(value.try_into().ok()?)),
            // `varchar(n)` may drop these.
            (KeyType::Text, _) if self.is_computed_in_doubt && value.ends_with(b" ") => return None,
            (KeyType::Text, _) => Hashed::Text((self.is_utf8 || value.is_ascii()).then_some(value)?),
            (KeyType::Uuid, _) => Hashed::Uuid(value.try_into().ok()?),
        };
        Some(key.shard())
    }
}

#[cfg(test)]
mod tests;
