use synapse_wal_types::{Lsn, TimelineId, Xid};

use crate::layout::{BlockRefs, Layout};
use crate::{Error, Fault, RecordKind, Rmgr, Version};

/// Bytes of a record's header (`SizeOfXLogRecord`, `access/xlogrecord.h`): the least that `xl_tot_len` can be.
pub const RECORD_HEADER_BYTES: usize = 24;
/// The most bytes that a record may have: one less than 1 GiB, the largest buffer that a server of version 14 or 15
/// reads one into (`MaxAllocSize`). From version 16 on servers write 1020 MiB at most (`XLogRecordMaxSize`).
pub const RECORD_BYTES_MAX: u32 = 0x3FFF_FFFF;

/// A bit of `xl_info` that belongs to the format, not to the operation.
const SPECIAL_RELATION_UPDATE: u8 = 0x01;

/// A record whose place in the chain, checksum and lengths have been checked (`XLogRecord`, `access/xlogrecord.h`).
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// Where it begins.
    pub lsn: Lsn,
    /// Where the next record may begin: after the last byte of this one, aligned to 8. If that is the end of a page, it
    /// is the start of the next page. For a [switch](Self::is_switch) it is the start of the next segment
    /// (`EndRecPtr`).
    pub next: Lsn,
    /// The timeline of the page on which the record begins. If a new timeline begins within that page, this is still
    /// the old one. [`TimelineHistory::timeline_at`](crate::TimelineHistory::timeline_at) gives the record's own.
    pub page_timeline: TimelineId,
    /// The version that wrote it.
    pub version: Version,
    pub(crate) bytes: &'a [u8],
    pub(crate) layout: Layout,
}

/// The fixed fields of a record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordHeader {
    pub(crate) total: u32,
    pub(crate) xid: Xid,
    pub(crate) previous: Lsn,
    pub(crate) info: u8,
    pub(crate) rmgr: Rmgr,
    pub(crate) crc: u32,
}

impl RecordHeader {
    /// Splits the header; `None` when there are fewer bytes than that.
    #[inline]
    pub(crate) fn split(bytes: &[u8]) -> Option<RecordHeader> {
        let header = bytes.first_chunk::<RECORD_HEADER_BYTES>()?;
        let (total, rest) = header.split_first_chunk()?;
        let (xid, rest) = rest.split_first_chunk()?;
        let (previous, rest) = rest.split_first_chunk()?;
        // Two bytes of padding follow the resource manager.
        let (&[info, rmgr, _, _], crc) = rest.split_first_chunk()?;
        Some(RecordHeader {
            total: u32::from_le_bytes(*total),
            xid: Xid(u32::from_le_bytes(*xid)),
            previous: Lsn(u64::from_le_bytes(*previous)),
            info,
            rmgr: Rmgr(rmgr),
            crc: u32::from_le_bytes(*crc.first_chunk()?),
        })
    }
}

impl<'a> Record<'a> {
    #[inline]
    fn header(&self) -> RecordHeader {
        RecordHeader::split(self.bytes).expect("a record is at least its header long")
    }

    /// The whole record as it is in the WAL, without the headers of pages that it crosses and without padding:
    /// [`RECORD_HEADER_BYTES`] to [`RECORD_BYTES_MAX`] bytes.
    #[must_use]
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Bytes of the whole record (`xl_tot_len`).
    #[inline]
    #[must_use]
    pub fn total_bytes(&self) -> u32 {
        self.header().total
    }

    /// The (sub)transaction that wrote it; 0 when none did.
    #[inline]
    #[must_use]
    pub fn xid(&self) -> Xid {
        self.header().xid
    }

    /// Where the record before it begins (`xl_prev`).
    #[must_use]
    pub fn previous(&self) -> Lsn {
        self.header().previous
    }

    /// `xl_info`, unchanged.
    #[must_use]
    pub fn info(&self) -> u8 {
        self.header().info
    }

    /// The resource manager that wrote it.
    #[inline]
    #[must_use]
    pub fn rmgr(&self) -> Rmgr {
        self.header().rmgr
    }

    /// What kind of record it is.
    #[inline]
    #[must_use]
    pub fn kind(&self) -> RecordKind {
        let header = self.header();
        RecordKind::new(header.rmgr, header.info)
    }

    /// `xl_crc`, which has been checked.
    #[must_use]
    pub fn crc(&self) -> u32 {
        self.header().crc
    }

    /// The replication origin of the session that wrote it; `None` if the record contains none.
    #[must_use]
    pub fn origin(&self) -> Option<u16> {
        self.layout.origin
    }

    /// The operation's own data, whose form depends on [`kind`](Self::kind) and version.
    #[must_use]
    pub fn main_data(&self) -> &'a [u8] {
        let (_, main) = self.bytes.split_at(self.bytes.len() - self.layout.main);
        main
    }

    /// The blocks that it names, in the order of their ids; 33 at most.
    #[must_use]
    pub fn block_refs(&self) -> BlockRefs<'a> {
        BlockRefs::new(self.bytes, &self.layout, self.version)
    }

    /// Bytes of its full-page images, as stored. The rest of [`total_bytes`](Self::total_bytes) is what `pg_waldump
    /// --stats` calls the record size.
    #[inline]
    #[must_use]
    pub fn image_bytes(&self) -> u32 {
        self.layout.image_bytes
    }

    /// Whether it changes files in a way that its block references do not show (`XLR_SPECIAL_REL_UPDATE`).
    #[must_use]
    pub fn changes_files(&self) -> bool {
        self.info() & SPECIAL_RELATION_UPDATE != 0
    }

    /// Whether the rest of the segment behind it is unused (`XLOG_SWITCH`).
    #[must_use]
    pub fn is_switch(&self) -> bool {
        is_switch(self.kind())
    }

    /// The error for a fault in its contents.
    #[must_use]
    pub fn error(&self, fault: Fault) -> Error {
        Error {
            lsn: self.lsn,
            judged_to: self.next,
            fault,
        }
    }
}

pub(crate) fn is_switch(kind: RecordKind) -> bool {
    kind == RecordKind::new(Rmgr::XLOG, 0x40)
}
