use std::collections::VecDeque;

use synapse_backup_catalog::{Coverage, Frame, Held, Object, decompress};
use synapse_wal_types::Lsn;
use synapse_wal_xlog::TimelineHistory;

use crate::{Archive, Error, Result};

/// Reads a stretch of archived WAL, frame by frame.
#[derive(Debug)]
pub struct Reading<'a> {
    archive: &'a Archive,
    coverage: &'a Coverage,
    history: &'a TimelineHistory,
    position: Lsn,
    /// The remaining frames of the object that is being read, each with its position in the WAL and its offset in the
    /// object.
    frames: VecDeque<(Lsn, u64, Frame)>,
    object: Option<Held>,
}

impl Archive {
    /// Reads WAL from a position on, along the timelines of `history`.
    pub fn read<'a>(&'a self, coverage: &'a Coverage, history: &'a TimelineHistory, from: Lsn) -> Reading<'a> {
        Reading {
            archive: self,
            coverage,
            history,
            position: from,
            frames: VecDeque::new(),
            object: None,
        }
    }
}

impl Reading<'_> {
    /// The next bytes, at most a frame; `None` when the archive holds no more without a gap.
    ///
    /// # Errors
    /// [`Error::Object`] for what is damaged, [`Error::Store`].
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>> {
        loop {
            if let (Some(held), Some((start, offset, frame))) = (self.object, self.frames.pop_front()) {
                let upto = Lsn(start.0 + u64::from(frame.bytes)).min(held.end);
                if upto <= self.position {
                    continue;
                }
                let raw = self.frame(held.object, offset, &frame).await?;
                let within = |lsn: Lsn| usize::try_from(lsn.bytes_since(start)).expect("a frame is small");
                let wanted = raw[within(self.position)..within(upto)].to_vec();
                self.position = upto;
                return Ok(Some(wanted));
            }
            let Some(held) = self.coverage.find(self.history, self.position) else {
                return Ok(None);
            };
            let notes = self.archive.notes(held.object).await?;
            let (mut lsn, mut offset) = (notes.start, 0);
            self.frames = notes
                .frames
                .into_iter()
                .map(|frame| {
                    let at = (lsn, offset, frame);
                    lsn = Lsn(lsn.0 + u64::from(at.2.bytes));
                    offset += u64::from(at.2.stored);
                    at
                })
                .collect();
            self.object = Some(held);
        }
    }

    /// The position in the WAL of the next byte that [`next`](Self::next) returns.
    #[must_use]
    pub fn position(&self) -> Lsn {
        self.position
    }

    async fn frame(&self, object: Object, offset: u64, frame: &Frame) -> Result<Vec<u8>> {
        let range = offset..offset + u64::from(frame.stored);
        let stored = self.archive.store().get_range(&object.to_string(), range).await?;
        decompress(&stored, frame.crc, frame.bytes as usize).map_err(|source| Error::Object { object, source })
    }
}
