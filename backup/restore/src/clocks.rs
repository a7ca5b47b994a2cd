//! Commit times in the WAL that go backwards: a server's clock was ahead and was corrected,
//! or another server has taken over.

use synapse_backup_catalog::target::{Ended, Landmark, Stop, Target, ended};
use synapse_wal_types::{Lsn, PgTimestamp};

use crate::Result;
use crate::ahead::NotesAhead;
use crate::route::Route;

/// How many objects are searched: 4 GB of WAL of a busy server, or hours of a quiet one.
const OBJECTS_MAX: usize = 256;
/// How many frames are read for their records.
const FRAMES_MAX: usize = 8;
/// Commit times may be out of order by up to this many microseconds without any fault of a clock: a session takes the
/// time of its commit before it writes the record.
const USUAL: i64 = 1_000_000;

/// The last transaction that ended before the target time, but stands after `stop` in the WAL. PostgreSQL's recovery
/// to a time ends at the first commit with a later time. Commits with earlier times that follow it in the WAL are not
/// recovered. Users do not expect this and must be told.
pub(crate) async fn left_out(route: Route<'_>, target: &Target, stop: &Stop) -> Result<Option<Ended>> {
    let (Target::Time(time, _), Landmark::Before(late)) = (target, &stop.landmark) else {
        return Ok(None);
    };
    let earlier = PgTimestamp((late.time.0 - USUAL).min(time.0));
    let mut notes = NotesAhead::new(route);
    let (mut at, mut frames) = (stop.end, Vec::new());
    for _ in 0..OBJECTS_MAX {
        let Some(now) = notes.at(at).await? else { break };
        let left = route.history.left_at(now.timeline).unwrap_or(Lsn::MAX);
        let mut end = now.start;
        for frame in &now.frames {
            end = Lsn(end.0 + u64::from(frame.bytes));
            let is_early = frame.notes.ends.is_some_and(|ends| ends.earliest <= earlier);
            if let Some(first) = frame.notes.first.filter(|_| is_early && end > stop.end) {
                frames.push((first, end.min(left)));
            }
        }
        at = now.end.min(left);
    }
    for frame in frames.into_iter().rev().take(FRAMES_MAX) {
        if let Some(last) = last_before(route, frame, (stop.end, earlier)).await? {
            return Ok(Some(last));
        }
    }
    Ok(None)
}

/// The last transaction in a frame whose record begins at or after a position, and whose time is not after `time`.
async fn last_before(
    route: Route<'_>,
    (first, end): (Lsn, Lsn),
    (behind, time): (Lsn, PgTimestamp),
) -> Result<Option<Ended>> {
    let mut last = None;
    let read = route.records(
        first,
        |at| at < end,
        |record| {
            let found = ended(record)?.filter(|ended| record.lsn >= behind && ended.time <= time);
            last = found.or(last);
            Ok(None::<()>)
        },
    );
    read.await?;
    Ok(last)
}
