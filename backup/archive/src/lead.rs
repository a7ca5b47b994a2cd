use synapse_backup_catalog::wal::Indexer;
use synapse_backup_catalog::{Coverage, Notes, Object};
use synapse_wal_types::{Lsn, TimelineId};
use synapse_wal_xlog::{Reader, SegmentName, SegmentNumber, TimelineHistory, Version};

use crate::{Archive, Error, Result};

impl Archive {
    /// An indexer for the segment that begins at `start`. As far as the archive has them, it has read the beginning of
    /// the record that crosses into the segment, and knows the record before. So the crossing record is checked, and
    /// its link to the one before.
    pub(crate) async fn indexer(&self, history: &TimelineHistory, start: Lsn, version: Version) -> Result<Indexer> {
        let system = self.identity().system;
        let at_page = |lsn| Reader::at_page(lsn, self.segment_size()).expect("a segment begins with a page");
        let Some((_, notes)) = self.before(history, start).await? else {
            return Ok(Indexer::new(at_page(start).of_system(system)));
        };
        let last = notes.frames.iter().rev().find_map(|frame| frame.notes.last);
        let mut reader = match notes.crossing {
            None => at_page(start),
            Some(record) => Reader::at_record(record, self.segment_size(), version)
                .expect("the notes name the start of a record, checked when it was archived"),
        }
        .of_system(system);
        if let Some(last) = last {
            reader = reader.following(last);
        }
        let mut indexer = Indexer::new(reader);
        if let Some(record) = notes.crossing {
            self.feed(&mut indexer, history, record, start).await?;
        }
        Ok(indexer)
    }

    /// Gives an indexer the WAL from `from` to `to`, the start of a segment.
    async fn feed(&self, indexer: &mut Indexer, history: &TimelineHistory, from: Lsn, to: Lsn) -> Result<()> {
        let first = SegmentNumber::of(from, self.segment_size());
        let mut segments = Vec::new();
        let mut start = to;
        while SegmentNumber::of(start, self.segment_size()) > first {
            let missing = Error::Missing {
                lsn: from,
                timeline: history.timeline(),
            };
            let (segment, _) = self.before(history, start).await?.ok_or(missing)?;
            segments.push(Object::Segment(segment));
            start = segment.start();
        }
        let coverage = Coverage::new(self.segment_size(), segments);
        let mut reading = self.read(&coverage, history, from);
        while reading.position() < to {
            let Some(bytes) = reading.next().await? else { break };
            indexer
                .feed(&bytes)
                .map_err(|source| Error::Crossing { record: from, source })?;
        }
        Ok(())
    }

    /// The archived segment that ends at `start`, and its notes, along the timelines of `history`.
    async fn before(&self, history: &TimelineHistory, start: Lsn) -> Result<Option<(SegmentName, Notes)>> {
        let Some(last) = start.0.checked_sub(1) else {
            return Ok(None);
        };
        let mut timelines: Vec<TimelineId> = vec![history.timeline(), history.timeline_at(Lsn(last))];
        timelines.dedup();
        for timeline in timelines {
            let segment = SegmentName::at(Lsn(last), timeline, self.segment_size());
            if let Some(notes) = self.segment_notes(segment).await? {
                return Ok(Some((segment, notes)));
            }
        }
        Ok(None)
    }
}
