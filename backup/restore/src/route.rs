//! Reads the archived WAL that a recovery along one history replays.

use synapse_backup_archive::{self as archive, Archive, Reading};
use synapse_backup_catalog::target::{Ask, Ended, Landmark, Outcome, Search, Stop};
use synapse_backup_catalog::{self as catalog, Coverage, Stretch};
use synapse_wal_types::Lsn;
use synapse_wal_xlog::{Event, Reader, Record, TimelineHistory, Version};

use crate::ahead::NotesAhead;
use crate::{Error, Result};

/// The WAL of an archive, as it was listed, along the timelines of a history.
#[derive(Clone, Copy)]
pub(crate) struct Route<'a> {
    pub(crate) archive: &'a Archive,
    pub(crate) coverage: &'a Coverage,
    pub(crate) history: &'a TimelineHistory,
}

impl<'a> Route<'a> {
    pub(crate) fn new(archive: &'a Archive, coverage: &'a Coverage, history: &'a TimelineHistory) -> Self {
        Route {
            archive,
            coverage,
            history,
        }
    }

    /// The end of the WAL that follows `from` without a gap.
    pub(crate) fn reach(self, from: Lsn) -> Lsn {
        self.coverage.reach(self.history, from)
    }

    /// The gap that begins at `end`, if the archive has later WAL of this history.
    pub(crate) fn gap(self, end: Lsn) -> Option<Stretch> {
        let ancestors = self.history.ancestors().iter().map(|branch| branch.timeline);
        let timelines = ancestors.chain([self.history.timeline()]);
        let later = timelines.flat_map(|timeline| {
            let left = self.history.left_at(timeline).unwrap_or(Lsn::MAX);
            let stretches = self.coverage.stretches(timeline).into_iter();
            stretches
                .map(|stretch| stretch.start)
                .filter(move |start| (end..left).contains(start))
        });
        let next = later.filter(|start| *start > end).min()?;
        Some(Stretch { start: end, end: next })
    }

    /// Passes the records from `from` on to `judge`, until that returns a value. Before each frame, `goes_on` is asked
    /// with the position that has been reached. `None` also if no record can begin at `from`.
    pub(crate) async fn records<T>(
        self,
        from: Lsn,
        mut goes_on: impl FnMut(Lsn) -> bool,
        mut judge: impl FnMut(&Record<'_>) -> Result<Option<T>, catalog::Error>,
    ) -> Result<Option<T>> {
        let damaged = |source| Error::Wal { near: from, source };
        let version = Version::from_major(self.archive.identity().major);
        let reader = version.and_then(|version| Reader::at_record(from, self.archive.segment_size(), version).ok());
        let Some(mut reader) = reader else { return Ok(None) };
        let mut reading = self.archive.read(self.coverage, self.history, from);
        while goes_on(reading.position()) {
            let bytes = reading.next().await?.ok_or_else(|| self.missing(from))?;
            let mut feed = reader.feed(&bytes);
            while let Some(event) = feed.poll().map_err(|error| damaged(error.into()))? {
                if let Event::Record(record) = event
                    && let Some(found) = judge(&record).map_err(damaged)?
                {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    /// The last transaction that ends between two positions, and the end of its record.
    pub(crate) async fn last_ended(self, start: Lsn, upto: Lsn) -> Result<Option<(Lsn, Ended)>> {
        let search = Search::last_transaction(self.history, self.archive.segment_size(), start, upto);
        Ok(match self.run(search).await? {
            Outcome::Found(Stop {
                landmark: Landmark::After(ended),
                end,
                ..
            }) => Some((end, ended)),
            Outcome::Found(_) | Outcome::Late { .. } | Outcome::Absent => None,
        })
    }

    /// Reads from the archive what a search asks for, until the search ends.
    pub(crate) async fn run(self, search: Search<'_>) -> Result<Outcome> {
        let outcome = self.run_within(search, usize::MAX).await?;
        Ok(outcome.expect("no archive has so much WAL"))
    }

    /// Like [`Self::run`], but returns `None` when the search asks for WAL more than `most` times.
    pub(crate) async fn run_within(self, mut search: Search<'_>, most: usize) -> Result<Option<Outcome>> {
        let mut asked = 0;
        let mut reading: Option<Reading<'_>> = None;
        let mut notes = NotesAhead::new(self);
        loop {
            match search.ask() {
                Ask::Notes(lsn) => {
                    let notes = notes.at(lsn).await?.ok_or_else(|| self.missing(lsn))?;
                    search
                        .notes(&notes)
                        .map_err(|source| Error::Wal { near: lsn, source })?;
                }
                Ask::Wal { from, .. } => {
                    asked += 1;
                    if asked > most {
                        return Ok(None);
                    }
                    let current = reading.take().filter(|reading| reading.position() == from);
                    let mut current = current.unwrap_or_else(|| self.archive.read(self.coverage, self.history, from));
                    let bytes = current.next().await?.ok_or_else(|| self.missing(from))?;
                    search.wal(&bytes).map_err(|source| Error::Wal { near: from, source })?;
                    reading = Some(current);
                }
                Ask::Nothing(outcome) => return Ok(Some(outcome)),
            }
        }
    }

    /// The error for WAL that the archive had when it was listed, and that is now gone.
    fn missing(self, lsn: Lsn) -> Error {
        let timeline = self.history.timeline();
        archive::Error::Missing { lsn, timeline }.into()
    }
}
