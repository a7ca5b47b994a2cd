//! Finds out which blocks changed in a stretch of WAL: from the notes of archived WAL, and from the server where the
//! archive does not reach.

use futures_util::{StreamExt, TryStreamExt, stream};
use synapse_backup_archive::{self as archive, Archive};
use synapse_backup_catalog::wal::Indexer;
use synapse_backup_catalog::{ChangedBlocks, Coverage, Held, Notes, Object};
use synapse_wal_client::{Connection, Dsn, Event, Feedback, Kind, PhysicalStart, Session, Started};
use synapse_wal_types::{Lsn, TimelineId};
use synapse_wal_xlog::{Reader, SegmentNumber, TimelineHistory};

use crate::Error;
use crate::error::Unknown;

/// How many notes are read at the same time: enough to hide the latency of a request.
const NOTES_AT_ONCE: usize = 16;

/// Where changes are looked up.
#[derive(Debug)]
pub(crate) struct Changes<'a> {
    pub(crate) archive: &'a Archive,
    pub(crate) dsn: &'a Dsn,
    pub(crate) history: &'a TimelineHistory,
    pub(crate) coverage: Coverage,
}

impl Changes<'_> {
    /// The blocks that records between `from` and `to` changed, and perhaps some others.
    pub(crate) async fn between(&mut self, from: Lsn, to: Lsn) -> Result<Result<ChangedBlocks, Unknown>, Error> {
        match self.as_listed(from, to).await {
            Err(error) if error.is_gone() => self.coverage = self.archive.coverage().await?,
            done => return done,
        }
        self.as_listed(from, to).await
    }

    async fn as_listed(&self, from: Lsn, to: Lsn) -> Result<Result<ChangedBlocks, Unknown>, Error> {
        let held: Vec<Held> = self.coverage.walk(self.history, from, to).collect();
        let mut reached = held.last().map_or(from, |last| last.end);
        let objects: Vec<Object> = held.iter().map(|held| held.object).collect();
        let notes = stream::iter(objects)
            .map(|object| self.archive.notes(object))
            .buffered(NOTES_AT_ONCE);
        let told = notes.try_fold(
            (ChangedBlocks::new(), false, None),
            |(mut all, minimal, _), notes: Notes| {
                all.merge(notes.blocks);
                std::future::ready(Ok((all, minimal || notes.minimal, notes.crossing)))
            },
        );
        let (mut all, minimal, crossing) = match told.await {
            Ok(told) => told,
            Err(error @ archive::Error::Store(_)) => return Err(error.into()),
            // With a damaged object the backup becomes a full one, but does not fail.
            Err(error) => return Ok(Err(Unknown::Wal(chain(&error)))),
        };
        if minimal {
            return Ok(Err(Unknown::Minimal { from, to: reached }));
        }
        // The notes count a record where it ends. If a record begins in the archived WAL and ends after it, its WAL is
        // read again from its start.
        let mut from = crossing.unwrap_or(reached).min(reached);
        while reached < to {
            let timeline = self.history.timeline_at(reached);
            let upto = self.history.left_at(timeline).map_or(to, |left| left.min(to));
            match self.stream(timeline, from, upto).await {
                Ok(blocks) => all.merge(blocks),
                Err(unknown) => return Ok(Err(unknown)),
            }
            (reached, from) = (upto, upto);
        }
        Ok(Ok(all))
    }

    /// Reads WAL from the server, from the start of the segment that holds `from`.
    async fn stream(&self, timeline: TimelineId, from: Lsn, to: Lsn) -> Result<ChangedBlocks, Unknown> {
        let missing = |source| Unknown::Missing { from, source };
        let size = self.archive.segment_size();
        let mut at = SegmentNumber::of(from, size).start(size);
        let reader = Reader::at_page(at, size).map_err(|error| Unknown::Wal(error.to_string()))?;
        let mut indexer = Indexer::new(reader.of_system(self.archive.identity().system));
        let session = Connection::connect(self.dsn, Kind::Physical, &Session::default()).await;
        let start = PhysicalStart {
            slot: None,
            start: at,
            timeline: Some(timeline),
            feedback: Feedback::default(),
        };
        let started = session.map_err(missing)?.start_physical(start).await;
        let Started::Streaming(mut stream) = started.map_err(missing)? else {
            return Err(Unknown::Short { at, to });
        };
        while at < to {
            let Some(event) = stream.next().await.map_err(missing)? else {
                return Err(Unknown::Short { at, to });
            };
            if let Event::XLogData { data, .. } = event {
                let left = usize::try_from(to.bytes_since(at)).unwrap_or(usize::MAX);
                let data = &data[..data.len().min(left)];
                indexer.feed(data).map_err(|error| Unknown::Wal(chain(&error)))?;
                at.0 += data.len() as u64;
            }
        }
        // All WAL that is needed has been read. How the session ends does not matter.
        drop(stream.finish().await);
        let noted = indexer.take_noted();
        match noted.minimal {
            true => Err(Unknown::Minimal { from, to }),
            false => Ok(noted.blocks),
        }
    }
}

/// An error with its causes, in one line.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}
