//! Reads the shard keys of a statement from its text and its parameters.

use std::collections::BTreeSet;
use std::ops::Range;

use synapse_shard_classify::literals;
use synapse_shard_map::{Key as Hashed, Shard};
use synapse_shard_oids::FIRST_USER_OID;
use synapse_shard_sql::{Key, KeyType, Origin, Route, RowSource, Value};

/// The OIDs of the types whose equality with a key is that of the key's own type. Each is followed by its array.
const INTEGERS: [u32; 6] = [21, 1005, 23, 1007, 20, 1016];
const TEXTS: [u32; 4] = [25, 1009, 1043, 1015];
const UUIDS: [u32; 2] = [2950, 2951];
const NUMERIC: u32 = 1700;
/// The server infers the type of such a parameter.
const INFERRED: [u32; 2] = [0, 705];

/// Whether a key is a parameter without a type that the statement uses otherwise too. The first use gives it its type
/// (`parse_param.c`), and as `char(5)` or `real` it has another value.
#[must_use]
pub fn has_key_of_other_use(route: &Route, declared: impl Iterator<Item = u32>) -> bool {
    if !route.shares_keys {
        return false;
    }
    let declared = Vec::from_iter(declared);
    let is_inferred = |at: usize| declared.get(at).is_none_or(|number| INFERRED.contains(number));
    (route.keys.iter().chain(route.sought_keys()))
        .any(|key| matches!(key.value, Value::Parameter(at) if is_inferred(at)))
}

/// Where the values of a statement are.
#[derive(Debug, Default)]
pub struct Values<'a> {
    /// Its text, with the literals.
    pub sql: &'a [u8],
    /// The values that its `Bind` has.
    pub parameters: Vec<Parameter<'a>>,
    /// Whether the client has the encoding of the database.
    pub is_utf8: bool,
}

/// The value of a parameter.
#[derive(Clone, Copy, Debug)]
pub struct Parameter<'a> {
    /// `None` for NULL.
    pub value: Option<&'a [u8]>,
    /// Whether it has the binary format.
    pub is_binary: bool,
    /// The OID of its type, or 0.
    pub of_type: u32,
}

impl Values<'_> {
    /// The shards of a route's keys, in their order. `None` if one cannot be read.
    #[must_use]
    pub fn shards(&self, route: &Route) -> Option<Vec<Shard>> {
        self.shards_of(route, &route.keys)
    }

    /// The same for any keys of its text.
    #[must_use]
    pub fn shards_of(&self, route: &Route, keys: &[Key]) -> Option<Vec<Shard>> {
        let (literals, mut shards) = (self.literals(keys.iter()), Vec::new());
        for key in keys {
            self.read(route, key, &literals, &mut |value| shards.push(shard_of(value)))?;
        }
        Some(shards)
    }

    /// The shard of each row of an `INSERT` with these keys. `None` for a row whose key a server has to compute.
    #[must_use]
    pub fn shards_of_rows(&self, route: &Route, rows: &[Option<Key>]) -> Vec<Option<Shard>> {
        let literals = self.literals(rows.iter().flatten());
        let shard = |key: &Option<Key>| {
            let mut found = None;
            self.read(route, key.as_ref()?, &literals, &mut |value| {
                found = Some(shard_of(value))
            })?;
            found
        };
        rows.iter().map(shard).collect()
    }

    /// The different values of these keys, as a server reads them. `None` if one cannot be read, or is a NULL that counts.
    #[must_use]
    pub fn texts(&self, route: &Route, keys: &[Key]) -> Option<BTreeSet<String>> {
        for key in keys {
            // Another use of a parameter may give it a type with another equality.
            if let Value::Parameter(at) = key.value
                && INFERRED.contains(&self.parameters.get(at)?.of_type)
                && route.parameters.iter().filter(|used| **used == at).count() > 1
            {
                return None;
            }
        }
        self.texts_in_order(route, keys)?.into_iter().collect()
    }

    /// Each value of these keys, with `None` for a NULL that counts. `None` if one cannot be read.
    #[must_use]
    pub fn texts_in_order(&self, route: &Route, keys: &[Key]) -> Option<Vec<Option<String>>> {
        let (literals, mut texts) = (self.literals(keys.iter()), Vec::new());
        for key in keys {
            self.read(route, key, &literals, &mut |value| {
                texts.push(value.map(|value| match value {
                    Hashed::Integer(number) => Some(number.to_string()),
                    Hashed::Text(text) => String::from_utf8(text.to_vec()).ok().filter(|it| !it.contains('\0')),
                    Hashed::Uuid(bytes) => Some(format!("{:032x}", u128::from_be_bytes(bytes))),
                }));
            })?;
        }
        let readable = |text: Option<Option<String>>| text.map_or(Some(None), |text| text.map(Some));
        texts.into_iter().map(readable).collect()
    }

    /// Where the literals of the text are, if one of these keys is among them.
    fn literals<'k>(&self, mut keys: impl Iterator<Item = &'k Key>) -> Vec<Range<usize>> {
        let has_literals = keys.any(|key| matches!(key.value, Value::Literal(_)));
        has_literals.then(|| literals(self.sql)).flatten().unwrap_or_default()
    }

    /// Gives `found` the values of one key, and `None` for a NULL that counts.
    fn read(
        &self,
        route: &Route,
        key: &Key,
        literals: &[Range<usize>],
        found: &mut impl FnMut(Option<Hashed<'_>>),
    ) -> Option<()> {
        let can_compute = matches!(&route.split, Some(split) if matches!(split.source, RowSource::Values(_)));
        let reader = Reader {
            key,
            is_utf8: self.is_utf8,
            is_computed_in_doubt: can_compute && key.origin == Origin::Inserted,
        };
        match &key.value {
            Value::Constant(value) => reader.text(value.as_bytes(), found),
            Value::Literal(at) => match self.sql.get(literals.get(*at)?.clone())? {
                [b'\'', value @ .., b'\''] => reader.text(value, found),
                digits => reader.text(digits, found).filter(|()| key.key_type == KeyType::Integer),
            },
            Value::Parameter(at) => {
                // NULL equals no key, and the server refuses a parameter that is missing.
                let Some(&Parameter {
                    value: Some(value),
                    is_binary,
                    of_type,
                }) = self.parameters.get(*at)
                else {
                    if key.origin != Origin::Array {
                        reader.null(found);
                    }
                    return Some(());
                };
                // Another use of the parameter may have given it its type.
                let is_alone = || route.parameters.iter().filter(|used| *used == at).nth(1).is_none();
                let is_readable = match of_type {
                    _ if reader.has_type(of_type) => true,
                    _ if key.origin == Origin::Inserted && !reader.may_convert(of_type) => true,
                    NUMERIC => !is_binary && key.key_type == KeyType::Integer,
                    _ => INFERRED.contains(&of_type) && (!is_binary || is_alone()),
                };
                match (is_readable, is_binary) {
                    (false, _) => None,
                    (true, false) => reader.text(value, found),
                    (true, true) => reader.binary(value, found),
                }
            }
        }
    }
}

fn shard_of(value: Option<Hashed<'_>>) -> Shard {
    value.map_or(Shard::OF_NULL, Hashed::shard)
}

/// Reads the values of one key. Its methods return `None` for all but the plain spellings.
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

    fn null(&self, found: &mut impl FnMut(Option<Hashed<'_>>)) {
        if self.key.counts_null {
            found(None);
        }
    }

    fn has_type(&self, number: u32) -> bool {
        match self.key.key_type {
            KeyType::Integer => INTEGERS.contains(&number),
            KeyType::Text => TEXTS.contains(&number),
            KeyType::Uuid => UUIDS.contains(&number),
        }
    }

    fn text(&self, value: &[u8], found: &mut impl FnMut(Option<Hashed<'_>>)) -> Option<()> {
        if self.key.origin != Origin::Array {
            found(Some(self.one_text(value)?));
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
                    let element = Some(element.trim_ascii())
                        .filter(|word| !word.iter().any(|byte| b"{}\"\x0b".contains(byte)))?;
                    // With `array_nulls = off` it is a text. The guard notices that for a row that is stored.
                    let (is_null, is_text) = (
                        element.eq_ignore_ascii_case(b"null"),
                        self.key.key_type == KeyType::Text,
                    );
                    let is_null = is_null && (!is_text || self.key.counts_null);
                    ((!is_null).then_some(element), after)
                }
            };
            match element {
                Some(element) => found(Some(self.one_text(element).filter(|_| !element.contains(&b'\\'))?)),
                None => self.null(found),
            }
            rest = if after.is_empty() {
                after
            } else {
                after.strip_prefix(b",")?
            };
        }
        Some(())
    }

    fn one_text<'v>(&self, value: &'v [u8]) -> Option<Hashed<'v>> {
        match self.key.key_type {
            KeyType::Integer => Some(Hashed::Integer(str::from_utf8(value.trim_ascii()).ok()?.parse().ok()?)),
            KeyType::Text => self.one_binary(value),
            KeyType::Uuid => {
                let digits = Vec::from_iter(value.iter().copied().filter(|byte| !b"{-}".contains(byte)));
                let digits = str::from_utf8(&digits).ok().filter(|digits| digits.len() == 32)?;
                Some(Hashed::Uuid(u128::from_str_radix(digits, 16).ok()?.to_be_bytes()))
            }
        }
    }

    fn binary(&self, value: &[u8], found: &mut impl FnMut(Option<Hashed<'_>>)) -> Option<()> {
        if self.key.origin != Origin::Array {
            found(Some(self.one_binary(value)?));
            return Some(());
        }
        // Dimensions, flags, the type of the elements, and the bounds of each dimension.
        let ([dimensions, _, of_type], _) = value.as_chunks().0.split_first_chunk()?;
        let mut rest = value.get(12 + 8 * usize::try_from(u32::from_be_bytes(*dimensions)).ok()?..)?;
        while let Some((length, after)) = rest.split_first_chunk() {
            let length = usize::try_from(i32::from_be_bytes(*length)).ok();
            let element;
            (element, rest) = after.split_at_checked(length.unwrap_or_default())?;
            match length {
                Some(_) => found(Some(self.one_binary(element)?)),
                None => self.null(found),
            }
        }
        self.has_type(u32::from_be_bytes(*of_type)).then_some(())
    }

    fn one_binary<'v>(&self, value: &'v [u8]) -> Option<Hashed<'v>> {
        Some(match (self.key.key_type, value.len()) {
            (KeyType::Integer, 2) => Hashed::Integer(i16::from_be_bytes(value.try_into().ok()?).into()),
            (KeyType::Integer, 4) => Hashed::Integer(i32::from_be_bytes(value.try_into().ok()?).into()),
            (KeyType::Integer, _) => Hashed::Integer(i64::from_be_bytes(value.try_into().ok()?)),
            // `varchar(n)` may drop these.
            (KeyType::Text, _) if self.is_computed_in_doubt && value.ends_with(b" ") => return None,
            (KeyType::Text, _) => Hashed::Text((self.is_utf8 || value.is_ascii()).then_some(value)?),
            (KeyType::Uuid, _) => Hashed::Uuid(value.try_into().ok()?),
        })
    }
}

#[cfg(test)]
mod tests;
