use std::ops::Range;
use std::time::SystemTime;

use bytes::Bytes;

/// Whether this call created the object that now exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "an object that existed may hold other bytes"]
pub enum Created {
    /// This call created it.
    New,
    /// Another call had created it, and it was left as it is. It is as durable as a new one.
    Existed,
}

/// An object in the result of [`Store::list`](crate::Store::list).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its path.
    pub path: String,
    /// Its size in bytes.
    pub bytes: u64,
    /// When it was created or replaced, by the clock of the store.
    pub modified: SystemTime,
}

/// The bytes of an object that are to be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Span {
    Whole,
    /// The bytes of this range, as far as the object has them.
    Range(Range<u64>),
    /// The last bytes of the object: this many, or all if it has fewer.
    Last(u64),
}

impl Span {
    /// The range that this is in an object of `size` bytes.
    pub(crate) fn within(&self, size: u64) -> Range<u64> {
        match self {
            Span::Whole => 0..size,
            Span::Range(range) => range.start.min(range.end).min(size)..range.end.min(size),
            Span::Last(bytes) => size.saturating_sub(*bytes)..size,
        }
    }
}

/// What was read of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The bytes that were asked for, as far as the object has them.
    pub bytes: Bytes,
    /// The size of the whole object in bytes.
    pub size: u64,
}
