use synapse_wal_types::{Lsn, PgTimestamp, Xid};
use synapse_wal_xlog::control::{Control, WalLevel};
use synapse_wal_xlog::{Event, Reader, Record, blocks};

use crate::target::ended;
use crate::{ChangedBlocks, Error, FrameNotes, NamedPoint};

/// Checks WAL as it arrives, and collects its notes. One indexer follows a timeline over any number of segments, so
/// that records which cross from one segment to the next are checked as well.
#[derive(Debug)]
pub struct Indexer {
    reader: Reader,
    checked: Lsn,
    frame: FrameNotes,
    noted: Noted,
}

/// What has been found in the WAL since the last [`Indexer::take_noted`], apart from the notes of frames.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Noted {
    /// Restore points, in order.
    pub points: Vec<NamedPoint>,
    /// The blocks that the WAL changes.
    pub blocks: ChangedBlocks,
    /// Whether some of the WAL was written with `wal_level = minimal`.
    pub minimal: bool,
}

impl Indexer {
    /// Begins at the position of `reader`.
    #[must_use]
    pub fn new(reader: Reader) -> Indexer {
        Indexer {
            checked: reader.position(),
            reader,
            frame: FrameNotes::default(),
            noted: Noted::default(),
        }
    }

    /// Reads the next bytes.
    ///
    /// # Errors
    /// [`Error::Wal`] with the position. The indexer cannot be used after an error.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let mut feed = self.reader.feed(bytes);
        while let Some(event) = feed.poll()? {
            match event {
                Event::Record(record) => {
                    self.checked = record.next;
                    self.frame.add(record.lsn, self.noted.add(&record)?);
                }
                Event::Unused(unused) => self.checked = unused.to,
                Event::Segment(_) | Event::Overwritten(_) => {}
            }
        }
        Ok(())
    }

    /// The position up to which every record has been checked: the end of the last complete record.
    #[must_use]
    pub fn checked(&self) -> Lsn {
        self.checked
    }

    /// The reader, which knows the version, the timeline, the position and any incomplete record.
    #[must_use]
    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Ends a frame, and returns the notes on the records that have ended since the last one.
    pub fn take_frame(&mut self) -> FrameNotes {
        std::mem::take(&mut self.frame)
    }

    /// Ends an object, and returns everything else that was found since the last one.
    pub fn take_noted(&mut self) -> Noted {
        std::mem::take(&mut self.noted)
    }
}

impl Noted {
    /// Adds what was found in the bytes that follow.
    pub fn merge(&mut self, later: Noted) {
        self.points.extend(later.points);
        self.blocks.merge(later.blocks);
        self.minimal |= later.minimal;
    }

    /// Adds a record. Returns the transaction that the record commits or aborts, with its time.
    fn add(&mut self, record: &Record<'_>) -> Result<Option<(Xid, PgTimestamp)>, Error> {
        blocks::changes(record, |change| self.blocks.add(change))?;
        if let Some(control) = Control::read(record)? {
            self.minimal |= control.wal_level() == Some(WalLevel::Minimal);
            if let Control::RestorePoint(point) = control {
                self.points.push(NamedPoint {
                    lsn: record.lsn,
                    time: point.time,
                    name: point.name.to_vec(),
                });
            }
        }
        Ok(ended(record)?.map(|end| (end.xid, end.time)))
    }
}
