use synapse_wal_types::{Lsn, Xid};

use crate::Error;
use crate::cursor::Cursor;
use crate::relation::zero_or_one;

/// What `pg_logical_emit_message` wrote (`logicalrep_write_message`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogicalMessage<'a> {
    /// The (sub)transaction, inside a stream only.
    pub xid: Option<Xid>,
    /// Whether it is sent among the changes of its transaction, and rolls back with it. Otherwise it is sent when it is
    /// decoded, even if the transaction that wrote it rolled back.
    pub transactional: bool,
    /// Where its WAL record is.
    pub lsn: Lsn,
    /// The prefix, which says whose message it is.
    pub prefix: &'a str,
    /// Any bytes.
    pub content: &'a [u8],
}

impl<'a> LogicalMessage<'a> {
    pub(crate) fn read(xid: Option<Xid>, cursor: &mut Cursor<'a>) -> Result<Self, Error> {
        let transactional = cursor.one_of("message flags 0 or 1", zero_or_one)?;
        let lsn = cursor.lsn()?;
        Ok(LogicalMessage {
            xid,
            transactional,
            lsn,
            prefix: cursor.string()?,
            content: cursor.counted()?,
        })
    }
}
