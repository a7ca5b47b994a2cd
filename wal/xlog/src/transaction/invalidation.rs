use synapse_wal_types::Oid;

use crate::cursor::Cursor;
use crate::{Fault, Item, List};

/// What other sessions must remove from their caches (`SharedInvalidationMessage`, `storage/sinval.h`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invalidation {
    /// A row in the catalogue cache of this number.
    CatalogCache(i8),
    /// Everything cached of a catalogue.
    Catalog(Oid),
    /// The cached definition of a relation; 0 for all relations.
    Relation(Oid),
    /// The open files of a relation.
    Storage,
    /// Which files the mapped relations of a database have; 0 for the shared ones.
    RelationMap(Oid),
    /// Snapshots of a catalogue.
    Snapshot(Oid),
    /// How a relation is published; 0 for all of them. From version 18 on.
    RelationSync(Oid),
    /// A message of this kind, which no version from 14 to 18 sends.
    Unknown(i8),
}

impl Invalidation {
    /// Bytes of a message.
    pub(crate) const BYTES: usize = 16;

    /// Takes a count and as many messages.
    pub(crate) fn counted<'a>(cursor: &mut Cursor<'a>) -> Result<List<'a, Invalidation>, Fault> {
        let count = cursor.count()?;
        List::take(cursor, count, Invalidation::BYTES)
    }
}

impl Item for Invalidation {
    fn read(cursor: &mut Cursor<'_>) -> Result<Self, Fault> {
        let kind = cursor.i8()?;
        cursor.skip(3)?;
        let (database, object) = (cursor.oid()?, cursor.oid()?);
        Ok(match kind {
            0.. => Invalidation::CatalogCache(kind),
            -1 => Invalidation::Catalog(object),
            -2 => Invalidation::Relation(object),
            -3 => Invalidation::Storage,
            -4 => Invalidation::RelationMap(database),
            -5 => Invalidation::Snapshot(object),
            -6 => Invalidation::RelationSync(object),
            _ => Invalidation::Unknown(kind),
        })
    }
}
