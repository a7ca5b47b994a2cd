use serde::{Deserialize, Serialize};
use synapse_wal_types::{Lsn, PgTimestamp, SystemId, TimelineId, Xid};

use crate::ChangedBlocks;

/// The notes of archived WAL: the footer of an archived segment, or of a piece of one, which describes the WAL in it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Notes {
    /// The system identifier of the cluster that wrote the WAL.
    pub system: SystemId,
    /// The major version of the server that wrote the WAL.
    pub major: u32,
    /// The timeline in the segment's file name.
    pub timeline: TimelineId,
    /// The position of the first byte.
    pub start: Lsn,
    /// The position after the last byte.
    pub end: Lsn,
    /// The BLAKE3 digest of the uncompressed bytes.
    pub digest: [u8; 32],
    /// Identifies the state of the file from which the WAL was read: while the state is the same, so are the bytes.
    /// `None` for WAL that was received as a stream.
    pub source: Option<[u8; 32]>,
    /// The frames that hold the bytes, one after the other.
    pub frames: Vec<Frame>,
    /// Restore points, in order.
    pub points: Vec<NamedPoint>,
    /// The server's last report of its WAL position, if one came while this WAL was received. It matters where no WAL
    /// follows. Later reports are in [`Object::Heard`](crate::Object::Heard).
    pub heard: Option<Heard>,
    /// The blocks that the WAL changes.
    pub blocks: ChangedBlocks,
    /// Whether some of the WAL was written with `wal_level = minimal`. Bulk loads are then missing in it, and no
    /// earlier backup may be recovered past it.
    pub minimal: bool,
    /// The start of a record that begins in this WAL and ends in the next segment. The next
    /// segment's notes count that record.
    pub crossing: Option<Lsn>,
}

/// A zstd frame, which can be decompressed without the others.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Frame {
    /// The uncompressed size in bytes.
    pub bytes: u32,
    /// The compressed size in bytes.
    pub stored: u32,
    /// CRC-32 of the compressed bytes.
    pub crc: u32,
    /// The records that end in this frame.
    pub notes: FrameNotes,
}

/// A summary of the records that end in a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FrameNotes {
    /// The number of records.
    pub records: u32,
    /// The start of the first record, which may lie in an earlier frame or segment.
    pub first: Option<Lsn>,
    /// The start of the last record.
    pub last: Option<Lsn>,
    /// The commits and aborts among the records; `None` when there are none.
    pub ends: Option<Ends>,
}

/// A summary of commits and aborts, including those of prepared transactions. A recovery can stop at each of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ends {
    /// The earliest time in their records.
    pub earliest: PgTimestamp,
    /// The latest time in their records. Times need not be in the order of the WAL.
    pub latest: PgTimestamp,
    /// The oldest transaction number.
    pub oldest: Xid,
    /// The youngest transaction number. The two are never more than half of the number space apart.
    pub youngest: Xid,
}

/// A restore point, made by `pg_create_restore_point`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedPoint {
    /// The position at which its record begins.
    pub lsn: Lsn,
    /// When the restore point was made, by the server's clock.
    pub time: PgTimestamp,
    /// The name, in the server's encoding.
    pub name: Vec<u8>,
}

/// A server's report of its WAL position: at `time`, by the server's clock, its WAL ended at `end`. It proves that
/// nothing was committed between the last commit before `end` and `time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heard {
    /// The end of the server's WAL.
    pub end: Lsn,
    /// The time of the report, by the server's clock.
    pub time: PgTimestamp,
}

impl FrameNotes {
    /// Adds a record that ends in this frame. `end` is the transaction that the record
    /// commits or aborts, with its time.
    pub fn add(&mut self, record: Lsn, end: Option<(Xid, PgTimestamp)>) {
        self.records += 1;
        self.first.get_or_insert(record);
        self.last = Some(record);
        if let Some((xid, time)) = end {
            let one = Ends {
                earliest: time,
                latest: time,
                oldest: xid,
                youngest: xid,
            };
            self.ends = Some(self.ends.map_or(one, |ends| ends.and(&one)));
        }
    }

    /// Adds the summary of the bytes that follow.
    pub fn merge(&mut self, later: &FrameNotes) {
        self.records += later.records;
        self.first = self.first.or(later.first);
        self.last = later.last.or(self.last);
        self.ends = match (self.ends, later.ends) {
            (Some(ours), Some(theirs)) => Some(ours.and(&theirs)),
            (ours, theirs) => ours.or(theirs),
        };
    }
}

impl Ends {
    /// Combines the summaries of two stretches of WAL.
    #[must_use]
    pub fn and(&self, other: &Ends) -> Ends {
        Ends {
            earliest: self.earliest.min(other.earliest),
            latest: self.latest.max(other.latest),
            oldest: if precedes(other.oldest, self.oldest) {
                other.oldest
            } else {
                self.oldest
            },
            youngest: if precedes(self.youngest, other.youngest) {
                other.youngest
            } else {
                self.youngest
            },
        }
    }

    /// Whether the transaction may be among them.
    #[must_use]
    pub fn may_hold(&self, xid: Xid) -> bool {
        !precedes(xid, self.oldest) && !precedes(self.youngest, xid)
    }
}

/// Whether transaction `a` is older than `b`. Transaction numbers wrap around: of two that exist at the same time,
/// the older one is less than half of the number space behind (`TransactionIdPrecedes`, `access/transam/transam.c`).
fn precedes(a: Xid, b: Xid) -> bool {
    a.0.wrapping_sub(b.0).cast_signed() < 0
}
