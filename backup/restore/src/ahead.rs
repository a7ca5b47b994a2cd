use std::collections::VecDeque;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use synapse_backup_archive as archive;
use synapse_backup_catalog::{Held, Notes, Object};
use synapse_wal_types::Lsn;

use crate::Result;
use crate::route::Route;

/// How many objects' notes are requested at the same time. A search for a time reads the notes of all WAL since the
/// backup. They are only a few kilobytes each, so that the latency of a distant store would take most of the time.
const AHEAD_MAX: usize = 16;

/// Reads the notes of archived WAL ahead, for callers that go through them in order.
pub(crate) struct NotesAhead<'a> {
    route: Route<'a>,
    asked: FuturesOrdered<BoxFuture<'a, archive::Result<Notes>>>,
    /// The objects whose notes have been requested.
    objects: VecDeque<Object>,
    /// The end of the WAL in the last of these objects.
    end: Lsn,
}

impl<'a> NotesAhead<'a> {
    pub(crate) fn new(route: Route<'a>) -> Self {
        NotesAhead {
            route,
            asked: FuturesOrdered::new(),
            objects: VecDeque::new(),
            end: Lsn::ZERO,
        }
    }

    /// The notes of the object that holds this byte; `None` when there is none.
    pub(crate) async fn at(&mut self, lsn: Lsn) -> Result<Option<Notes>> {
        let Route { coverage, history, .. } = self.route;
        let Some(held) = coverage.find(history, lsn) else {
            return Ok(None);
        };
        // Notes are read ahead only when the caller continues where the last answer ended. The
        // first call may be the only one.
        let is_next = self.end == lsn || self.objects.front() == Some(&held.object);
        if self.objects.front() != Some(&held.object) {
            (self.asked, self.objects) = (FuturesOrdered::new(), VecDeque::new());
            self.ask(&held);
        }
        while is_next
            && self.objects.len() < AHEAD_MAX
            && let Some(next) = coverage.find(history, self.end)
        {
            self.ask(&next);
        }
        self.objects.pop_front();
        Ok(self.asked.next().await.transpose()?)
    }

    fn ask(&mut self, held: &Held) {
        self.asked.push_back(Box::pin(self.route.archive.notes(held.object)));
        self.objects.push_back(held.object);
        self.end = held.end;
    }
}
