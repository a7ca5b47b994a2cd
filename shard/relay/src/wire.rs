//! Messages of PostgreSQL's protocol, version 3, read in place.

mod kinds;

use std::hash::{DefaultHasher, Hasher};

use synapse_shard_oids::{FIRST_USER_OID, may_differ};

pub use kinds::{Field, FromClient, FromServer, PORTAL, STATEMENT};

/// A tag and a length.
pub const HEADER: usize = 5;
/// This bit of a shape says [`Message::has_user_type`].
pub(crate) const USER_TYPE: u64 = 1;

/// A message of a client.
pub type Request<'a> = Message<'a, FromClient>;
/// A message of a server.
pub type Response<'a> = Message<'a, FromServer>;

/// One whole message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message<'a, K> {
    /// The message's kind.
    pub tag: K,
    /// What follows the length.
    pub body: &'a [u8],
}

impl<'a, K: Copy + From<u8>> Message<'a, K> {
    /// The first message, if all of it is there.
    #[must_use]
    pub fn first(bytes: &'a [u8]) -> Option<Self> {
        let (tag, size) = header(bytes)?;
        Some(Message {
            tag,
            body: bytes.get(HEADER..size)?,
        })
    }

    /// All whole messages.
    pub fn all(mut bytes: &'a [u8]) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || Self::first(bytes).inspect(|message| bytes = &bytes[message.size()..]))
    }

    /// The message's bytes, with the header.
    #[must_use]
    pub fn size(self) -> usize {
        HEADER + self.body.len()
    }
}

impl<'a> Response<'a> {
    /// A field of an error or a notice. Empty if there is none.
    #[must_use]
    pub fn field(self, kind: Field) -> &'a [u8] {
        self.body
            .split(|byte| *byte == 0)
            .find_map(|field| field.strip_prefix(&[kind.into()]))
            .unwrap_or_default()
    }

    /// The number at the end of a command tag.
    #[must_use]
    pub fn count(self) -> u64 {
        let last = text(self.body).0.rsplit(|byte| *byte == b' ').next();
        last.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok())
            .unwrap_or_default()
    }

    /// The values of a `DataRow` in text.
    pub fn values(self) -> impl Iterator<Item = Option<&'a str>> {
        values(self.body).map(|value| str::from_utf8(value?).ok())
    }

    /// Name, type, and what follows the type, for each column of a `RowDescription`.
    pub fn columns(self) -> impl Iterator<Item = (&'a [u8], u32, &'a [u8])> {
        let mut rest = self.body.get(2..).unwrap_or_default();
        std::iter::from_fn(move || {
            let (name, after) = text(rest);
            let (oid, form) = after.get(6..18)?.split_first_chunk()?;
            rest = &after[18..];
            Some((name, u32::from_be_bytes(*oid), form))
        })
    }

    /// Whether these parameters or columns, or their values, may have the number of a type that differs between nodes.
    pub(crate) fn has_user_type(self) -> bool {
        match self.tag {
            FromServer::ParameterDescription => numbers(self.body).any(may_differ),
            _ => self.columns().any(|(_, oid, _)| may_differ(oid)),
        }
    }

    /// A digest of a description of parameters or rows, without the numbers that differ between nodes.
    pub(crate) fn shape(self) -> u64 {
        let mut digest = DefaultHasher::new();
        digest.write_u8(self.tag.into());
        if self.tag == FromServer::ParameterDescription {
            numbers(self.body).for_each(|oid| digest.write_u32(oid.min(FIRST_USER_OID)));
        } else {
            for (name, oid, form) in self.columns() {
                digest.write(name);
                digest.write_u32(oid.min(FIRST_USER_OID));
                digest.write(form);
            }
        }
        digest.finish() << 1 | u64::from(self.has_user_type())
    }
}

/// The tag of the first message, and the size that it claims, with the header.
#[must_use]
pub fn header<K: From<u8>>(bytes: &[u8]) -> Option<(K, usize)> {
    let [tag, length @ ..] = *bytes.first_chunk::<HEADER>()?;
    Some((tag.into(), (u32::from_be_bytes(length) as usize).saturating_add(1)))
}

/// A string, and what follows its terminator.
#[must_use]
pub fn text(bytes: &[u8]) -> (&[u8], &[u8]) {
    // Most names are empty, and a query's text may be long.
    let end = match bytes {
        [0, ..] => Some(0),
        _ => memchr::memchr(0, bytes),
    };
    end.map_or((bytes, &[]), |end| (&bytes[..end], &bytes[end + 1..]))
}

/// A count, and the numbers of so many types.
pub fn numbers(bytes: &[u8]) -> impl Iterator<Item = u32> {
    let numbers = bytes.get(2..).unwrap_or_default().as_chunks().0;
    numbers.iter().copied().map(u32::from_be_bytes)
}

/// A count, and so many values with their lengths.
pub fn values(bytes: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    let (count, mut rest) = bytes.split_first_chunk().unwrap_or((&[0; 2], &[]));
    (0..u16::from_be_bytes(*count)).map_while(move |_| {
        let (length, after) = rest.split_first_chunk()?;
        let length = usize::try_from(i32::from_be_bytes(*length)).ok();
        rest = after.get(length.unwrap_or(0)..)?;
        Some(length.map(|length| &after[..length]))
    })
}

/// The format codes of a `Bind` and the rest of it, from what follows its two names.
#[must_use]
pub fn formats(arguments: &[u8]) -> Option<(&[[u8; 2]], &[u8])> {
    let (count, rest) = arguments.split_first_chunk()?;
    let (codes, rest) = rest.split_at_checked(2 * usize::from(u16::from_be_bytes(*count)))?;
    Some((codes.as_chunks().0, rest))
}

/// One parameter of a `Bind`, from the same.
pub(crate) fn parameter(arguments: &[u8], at: usize) -> Option<&[u8]> {
    values(formats(arguments)?.1).nth(at)?
}

/// Appends a message.
///
/// # Panics
/// If it has 4 GB. No message that was received has.
#[expect(clippy::inline_always, reason = "the number of parts is known at each call")]
#[inline(always)]
pub fn put(out: &mut Vec<u8>, tag: impl Into<u8>, parts: &[&[u8]]) {
    let length = 4 + parts.iter().map(|part| part.len()).sum::<usize>();
    synapse_shard_buffers::reserve(out, length + 1);
    let [a, b, c, d] = u32::try_from(length).expect("messages are bounded").to_be_bytes();
    out.extend_from_slice(&[tag.into(), a, b, c, d]);
    for part in parts {
        out.extend_from_slice(part);
    }
}

/// The body of a `DataRow` without NULLs.
///
/// # Panics
/// If a value has 4 GB, or there are more than 65,535.
#[must_use]
pub fn data_row(values: &[String]) -> Vec<u8> {
    let mut body = Vec::from(u16::try_from(values.len()).expect("rows are bounded").to_be_bytes());
    for value in values {
        body.extend(u32::try_from(value.len()).expect("messages are bounded").to_be_bytes());
        body.extend(value.bytes());
    }
    body
}

/// An error or a warning for a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The SQLSTATE.
    pub code: String,
    /// What happened.
    pub message: String,
    more: Vec<u8>,
}

impl Problem {
    /// What happened.
    pub fn new(code: &str, message: impl Into<String>) -> Self {
        Problem {
            code: code.to_owned(),
            message: message.into(),
            more: Vec::new(),
        }
    }

    /// What a server has said.
    #[must_use]
    pub fn of(error: Response<'_>) -> Self {
        let field = |kind| String::from_utf8_lossy(error.field(kind));
        Problem::new(&field(Field::Code), field(Field::Message))
            .detail(&field(Field::Detail))
            .with(Field::Routine, &field(Field::Routine))
    }

    /// A server's error with all its fields, but for a position in a text of ours.
    pub(crate) fn whole(error: Response<'_>) -> Self {
        let is_further = |field: &&[u8]| field.first().is_some_and(|kind| !b"SVCMP".contains(kind));
        let further = error.body.split(|byte| *byte == 0).filter(is_further);
        Problem {
            more: further.flat_map(|field| field.iter().copied().chain([0])).collect(),
            ..Problem::of(error)
        }
    }

    /// The server's function that has raised it. Unlike the message, that is the same in every language.
    #[must_use]
    pub fn routine(&self) -> &[u8] {
        Message {
            tag: FromServer::Error,
            body: &self.more,
        }
        .field(Field::Routine)
    }

    /// Adds the circumstances.
    #[must_use]
    pub fn detail(self, detail: &str) -> Self {
        self.with(Field::Detail, detail)
    }

    /// Adds what to do.
    #[must_use]
    pub fn hint(self, hint: &str) -> Self {
        self.with(Field::Hint, hint)
    }

    /// Says where it has happened, in the place of what the server has said of that.
    #[must_use]
    pub fn in_context(mut self, context: &str) -> Self {
        // The context, and the query within a function with its position.
        let stays = |field: &&[u8]| field.first().is_some_and(|kind| !b"Wqp".contains(kind));
        let fields = self.more.split(|byte| *byte == 0).filter(stays);
        let context = format!("W{context}");
        self.more = fields
            .chain([context.as_bytes()])
            .flat_map(|field| field.iter().copied().chain([0]))
            .collect();
        self
    }

    pub(crate) fn with(mut self, field: Field, text: &str) -> Self {
        if !text.is_empty() {
            self.more
                .extend([u8::from(field)].into_iter().chain(text.bytes()).chain([0]));
        }
        self
    }

    /// The body of the message: `severity` is `WARNING`, `ERROR` or `FATAL`.
    #[must_use]
    pub fn body(&self, severity: &str) -> Vec<u8> {
        let Problem { code, message, more } = self;
        [
            format!("S{severity}\0V{severity}\0C{code}\0M{message}\0").as_bytes(),
            more,
            &[0],
        ]
        .concat()
    }
}
