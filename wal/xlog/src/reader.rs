use synapse_wal_types::{Lsn, SystemId, TimelineId};

use crate::page::{PAGE_BYTES, SHORT_HEADER_BYTES, page_offset};
use crate::{Error, Event, Overwritten, SegmentSize, Version};

mod advance;
mod assembly;
mod pages;

use advance::{Place, Step};
use assembly::Assembly;

/// Follows WAL from a position on: bytes in, checked records out.
///
/// Segments are given one after the other as if they were one file, in pieces of any size. The reader takes at most
/// twice the memory of the longest record *that was given*, and so at most 2 GiB. A length that a record only claims
/// reserves nothing.
#[derive(Debug)]
pub struct Reader {
    segment_size: SegmentSize,
    /// The position of the next byte to read. The bytes in `held` begin here.
    position: Lsn,
    /// The version of the pages; `None` until it is known.
    version: Option<Version>,
    system: Option<SystemId>,
    timeline: TimelineId,
    /// Where the last record begins; `None` at first, unless the caller has given it.
    previous: Option<Lsn>,
    /// Where the record begins that was cut off right before the next one.
    overwritten: Option<Lsn>,
    /// The event for that record, until it is reported.
    lost: Option<Overwritten>,
    place: Place,
    /// The first bytes of a page header that is still incomplete.
    held: Vec<u8>,
    /// The record that is still incomplete, or the last one that was put together.
    assembly: Assembly,
    failed: Option<Error>,
}

/// Reading cannot begin at this position.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot read WAL from {lsn}: expected {expected}")]
pub struct InvalidStart {
    /// The position.
    pub lsn: Lsn,
    /// What it must be instead.
    pub expected: &'static str,
}

/// A record of which the input so far contains only the beginning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// Where it begins.
    pub lsn: Lsn,
    /// Bytes of it that have been given.
    pub held: usize,
    /// The length that the record claims, not checked yet; `None` while even that has not arrived.
    pub total: Option<u32>,
}

impl Reader {
    /// Reads from the start of a page, typically of a segment. The rest of a record that began earlier is skipped. The
    /// first record that is returned is the first one that *begins* there or later.
    pub fn at_page(lsn: Lsn, segment_size: SegmentSize) -> Result<Reader, InvalidStart> {
        match page_offset(lsn) {
            0 => Ok(Reader::new(lsn, segment_size, None, Place::First)),
            _ => Err(InvalidStart {
                lsn,
                expected: "the start of a page, a multiple of 8192",
            }),
        }
    }

    /// Reads from the start of a record: [`Record::lsn`](crate::Record::lsn) or [`Record::next`](crate::Record::next)
    /// of a record that was read before. The version must be given, because the next page header may be far away.
    pub fn at_record(lsn: Lsn, segment_size: SegmentSize, version: Version) -> Result<Reader, InvalidStart> {
        let offset = page_offset(lsn) as usize;
        match offset.is_multiple_of(8) && (offset == 0 || offset >= SHORT_HEADER_BYTES) {
            true => Ok(Reader::new(lsn, segment_size, Some(version), Place::Between)),
            false => Err(InvalidStart {
                lsn,
                expected: "the start of a record, a multiple of 8 outside of page headers",
            }),
        }
    }

    fn new(lsn: Lsn, segment_size: SegmentSize, version: Option<Version>, place: Place) -> Reader {
        Reader {
            segment_size,
            position: lsn,
            version,
            system: None,
            timeline: TimelineId(0),
            previous: None,
            overwritten: None,
            lost: None,
            place,
            held: Vec::new(),
            assembly: Assembly::default(),
            failed: None,
        }
    }

    /// Demands that the first record follows the one at `previous`. Without it, the first record's link must only point
    /// backwards.
    #[must_use]
    pub fn following(mut self, previous: Lsn) -> Reader {
        self.previous = Some(previous);
        self
    }

    /// Demands pages of this cluster. Without it, the first segment start that is read decides.
    #[must_use]
    pub fn of_system(mut self, system: SystemId) -> Reader {
        self.system = Some(system);
        self
    }

    /// Demands pages of this timeline or of later ones. Without it, the first page decides.
    #[must_use]
    pub fn from_timeline(mut self, timeline: TimelineId) -> Reader {
        self.timeline = timeline;
        self
    }

    /// Gives the next bytes. The first of them must be the one at [`position`](Self::position). Bytes that are not
    /// polled to the end are not taken, and must be given again.
    pub fn feed<'r, 'i>(&'r mut self, input: &'i [u8]) -> Feed<'r, 'i> {
        Feed { reader: self, input }
    }

    /// The position of the next byte to give.
    #[must_use]
    pub fn position(&self) -> Lsn {
        Lsn(self.position.0 + self.held.len() as u64)
    }

    /// The version of the pages so far; `None` before the first.
    #[must_use]
    pub fn version(&self) -> Option<Version> {
        self.version
    }

    /// The record in which the input so far ends. At the end of a segment that is nothing unusual.
    #[must_use]
    pub fn pending(&self) -> Option<Pending> {
        match self.place {
            Place::Within { lsn, .. } => Some(Pending {
                lsn,
                held: self.assembly.bytes().len(),
                total: self.assembly.total(),
            }),
            Place::First | Place::Between | Place::Continuation { .. } | Place::Switched { .. } => None,
        }
    }

    /// Bytes that are reserved for incomplete headers and records.
    #[cfg(test)]
    pub(crate) fn held_bytes(&self) -> usize {
        self.assembly.reserved() + self.held.capacity()
    }

    /// Bytes from here to the end of the page.
    fn page_left(&self) -> usize {
        (PAGE_BYTES - page_offset(self.position)) as usize
    }
}

/// Input that a [`Reader`] reads.
#[derive(Debug)]
pub struct Feed<'r, 'i> {
    reader: &'r mut Reader,
    input: &'i [u8],
}

impl Feed<'_, '_> {
    /// The next event in these bytes; `None` when more bytes are needed.
    ///
    /// A record that lies in one page and completely in the input is borrowed from the input. Any other one is borrowed
    /// from a buffer that the next call uses again. An error ends the reader: each further call returns it again.
    #[inline]
    pub fn poll(&mut self) -> Result<Option<Event<'_>>, Error> {
        if let Some(error) = &self.reader.failed {
            return Err(error.clone());
        }
        let step = self.reader.advance(&mut self.input).inspect_err(|error| {
            self.reader.failed = Some(error.clone());
        })?;
        Ok(match step {
            Step::Starved => None,
            Step::Segment(segment) => Some(Event::Segment(segment)),
            Step::Overwritten(overwritten) => Some(Event::Overwritten(overwritten)),
            Step::Unused(unused) => Some(Event::Unused(unused)),
            Step::Borrowed(found, bytes) => Some(Event::Record(found.record(bytes))),
            Step::Assembled(found) => Some(Event::Record(found.record(self.reader.assembly.bytes()))),
        })
    }
}
