use std::fmt;
use std::marker::PhantomData;

use synapse_wal_types::{Oid, Xid};

use crate::cursor::Cursor;
use crate::{Fault, RelFileLocator};

/// A list of items of equal size within a record. It borrows the record's bytes, and reads an item when it is asked
/// for.
pub struct List<'a, T> {
    bytes: &'a [u8],
    item_bytes: usize,
    item: PhantomData<fn() -> T>,
}

/// A type that a [`List`] can contain. Other crates cannot implement it, because they cannot name the cursor.
pub trait Item: Sized {
    /// Reads one item.
    fn read(cursor: &mut Cursor<'_>) -> Result<Self, Fault>;
}

impl<'a, T: Item> List<'a, T> {
    /// Takes `count` items of `item_bytes` each, which `T` can be read from.
    pub(crate) fn take(cursor: &mut Cursor<'a>, count: usize, item_bytes: usize) -> Result<List<'a, T>, Fault> {
        Ok(List {
            bytes: cursor.take(count.saturating_mul(item_bytes))?,
            item_bytes,
            item: PhantomData,
        })
    }

    /// An empty list of items of this size.
    pub(crate) fn none(item_bytes: usize) -> List<'a, T> {
        List {
            bytes: &[],
            item_bytes,
            item: PhantomData,
        }
    }

    /// How many items it holds.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len() / self.item_bytes
    }

    /// Whether it holds none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The items, in their order.
    #[must_use]
    pub fn iter(&self) -> Items<'a, T> {
        Items(*self)
    }
}

/// Walks a [`List`].
#[derive(Debug)]
pub struct Items<'a, T: Item>(List<'a, T>);

impl<T: Item> Iterator for Items<'_, T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        let (item, rest) = self.0.bytes.split_at_checked(self.0.item_bytes)?;
        self.0.bytes = rest;
        Some(T::read(&mut Cursor::new("item", item)).expect("List::take is told the size of what it holds"))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.0.len(), Some(self.0.len()))
    }
}

impl<T: Item> ExactSizeIterator for Items<'_, T> {}

impl<'a, T: Item> IntoIterator for List<'a, T> {
    type Item = T;
    type IntoIter = Items<'a, T>;

    fn into_iter(self) -> Items<'a, T> {
        self.iter()
    }
}

// If these were derived, they would demand the same of `T`.
impl<T> Clone for List<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for List<'_, T> {}

impl<T: Item + fmt::Debug> fmt::Debug for List<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl Item for Xid {
    fn read(cursor: &mut Cursor<'_>) -> Result<Self, Fault> {
        cursor.xid()
    }
}

impl Item for Oid {
    fn read(cursor: &mut Cursor<'_>) -> Result<Self, Fault> {
        cursor.oid()
    }
}

impl Item for RelFileLocator {
    fn read(cursor: &mut Cursor<'_>) -> Result<Self, Fault> {
        cursor.locator()
    }
}
