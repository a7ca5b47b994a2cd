//! Finds out from the archived WAL which timeline the cluster is on.

use std::collections::BTreeSet;

use synapse_backup_archive::{self as archive, Archive};
use synapse_backup_catalog::{Coverage, Life, Lineage, Object};
use synapse_wal_types::{Lsn, PgTimestamp, TimelineId};
use synapse_wal_xlog::TimelineHistory;
use synapse_wal_xlog::control::Control;

use crate::choose::{settled, timelines};
use crate::route::Route;
use crate::{Error, Result};

/// Microseconds.
const SECOND: i64 = 1_000_000;
/// How many frames at the start of a timeline are searched for its first checkpoint or end-of-recovery record.
const FRAMES_MAX: usize = 4;

/// Finds out when each timeline began and when it was last written. If the archive has only one
/// timeline, no WAL is read for this.
///
/// # Errors
/// When the archive cannot be read.
pub async fn lineage(archive: &Archive) -> Result<Lineage> {
    settled(async || {
        let coverage = archive.coverage().await?;
        let timelines = timelines(archive, &coverage).await?;
        of(archive, &coverage, &timelines).await
    })
    .await
}

pub(crate) async fn of(archive: &Archive, coverage: &Coverage, timelines: &BTreeSet<TimelineId>) -> Result<Lineage> {
    let mut lives: Vec<Life> = Vec::new();
    for timeline in timelines {
        let history = archive.history(*timeline).await?;
        let is_alone = timelines.len() == 1;
        let mut life = Life {
            history,
            began: None,
            last: None,
            end: Lsn::ZERO,
            heard: None,
            retired: None,
        };
        if let Some(stretch) = coverage.stretches(*timeline).last().filter(|_| !is_alone) {
            let (own, alone) = (coverage.only(*timeline), TimelineHistory::first(*timeline));
            let route = Route::new(archive, &own, &alone);
            if let Some((end, last)) = route.last_ended(stretch.start, stretch.end).await? {
                (life.last, life.end) = (Some(last.time), end);
            }
            let before = lives.iter().filter_map(|life| life.last).max();
            life.began = began(Route::new(archive, coverage, &life.history), before).await?;
            life.heard = archive.heard(Object::Heard(*timeline)).await?.map(|heard| heard.time);
            life.retired = archive.heard(Object::Retired(*timeline)).await?;
        }
        lives.push(life);
    }
    Ok(Lineage::new(lives))
}

/// When the server was promoted that writes this timeline. The timeline's first records have this time. If it comes
/// from a checkpoint, it is only exact to the second; the promotion is then taken to be later than all that was
/// committed on other timelines in that second.
async fn began(route: Route<'_>, before: Option<PgTimestamp>) -> Result<Option<PgTimestamp>> {
    let Some(branch) = route.history.ancestors().last() else {
        return Ok(None);
    };
    let mut frames = 0..FRAMES_MAX;
    let began = route.records(
        branch.end,
        |_| frames.next().is_some(),
        |record| {
            Ok(match Control::read(record)? {
                Some(Control::EndOfRecovery(end)) => Some(end.time),
                Some(Control::Checkpoint(checkpoint)) => {
                    let second = checkpoint.time.0..checkpoint.time.0 + SECOND;
                    let before = before.filter(|before| second.contains(&before.0));
                    Some(before.map_or(checkpoint.time, |before| PgTimestamp(before.0 + 1)))
                }
                Some(_) | None => None,
            })
        },
    );
    match began.await {
        Err(Error::Archive(archive::Error::Missing { .. })) => Ok(None),
        began => began,
    }
}
