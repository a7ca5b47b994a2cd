//! What `pg_logical_emit_message` writes (`replication/message.h`).

use synapse_wal_types::Oid;

use crate::cursor::Cursor;
use crate::{Error, Fault, Record, Rmgr};

/// A record of [`Rmgr::LOGICAL_MESSAGE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogicalMessage<'a> {
    /// The database that it was sent from.
    pub database: Oid,
    /// Whether it counts only if its transaction commits.
    pub is_transactional: bool,
    /// Its prefix.
    pub prefix: &'a [u8],
    /// Its content.
    pub content: &'a [u8],
}

impl<'a> LogicalMessage<'a> {
    /// `None` for any other record.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn read(record: &Record<'a>) -> Result<Option<Self>, Error> {
        let is_one = record.rmgr() == Rmgr::LOGICAL_MESSAGE && record.kind().operation() == 0x00;
        let read = is_one.then(|| Self::decode(record)).transpose();
        read.map_err(|fault| record.error(fault))
    }

    pub(crate) fn decode(record: &Record<'a>) -> Result<Self, Fault> {
        let mut cursor = Cursor::new("logical message", record.main_data());
        let (database, is_transactional) = (cursor.oid()?, cursor.flag()?);
        cursor.skip(3)?;
        let (prefix_bytes, bytes) = (length(&mut cursor)?, length(&mut cursor)?);
        let prefix = cursor.take(prefix_bytes)?;
        Ok(LogicalMessage {
            database,
            is_transactional,
            prefix: prefix.strip_suffix(b"\0").unwrap_or(prefix),
            content: cursor.take(bytes)?,
        })
    }
}

fn length(cursor: &mut Cursor<'_>) -> Result<usize, Fault> {
    let length = cursor.i64()?;
    usize::try_from(length).map_err(|_| cursor.field(8, "a length of at least 0", length))
}
