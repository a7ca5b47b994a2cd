//! The period of time to which each backup can restore the cluster.

use std::collections::HashSet;
use std::path::PathBuf;

use synapse_backup_archive::Archive;
use synapse_backup_catalog::target::Target;
use synapse_backup_catalog::{BackupId, Object, Pack, Stretch};
use synapse_wal_types::{Lsn, PgTimestamp, TimelineId};
use synapse_wal_xlog::TimelineHistory;

use crate::choose::{choose, history, settled, timelines};
use crate::route::Route;
use crate::{Error, Options, Result, Timeline, lineage};

/// How many objects are searched for the time of the last commit. A server that commits nothing over
/// so many segments is loading data.
const BACK_MAX: usize = 16;

/// What can be restored from one backup. Recovery follows the timeline that the cluster is on, if it leads there from
/// the backup; else the newest one that does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Window {
    /// The backup.
    pub backup: BackupId,
    /// The earlier backup on which this one builds.
    pub parent: Option<BackupId>,
    /// The total size of its files in bytes.
    pub bytes: u64,
    /// The earliest time that can be restored: when the backup ended.
    pub from: PgTimestamp,
    /// The WAL position at which the backup ended.
    pub start: Lsn,
    /// The latest time that is known to be reachable. `None` when files of the backup or WAL of its time are missing,
    /// so that it cannot be restored.
    pub until: Option<PgTimestamp>,
    /// The end of the WAL that can be replayed from this backup.
    pub end: Lsn,
    /// The timeline that is followed.
    pub timeline: TimelineId,
    /// The gap at `end`, if the archive has more WAL after it.
    pub gap: Option<Stretch>,
    /// The reason for which it is kept for good, if it is.
    pub kept: Option<String>,
    /// Whether the cluster is on that timeline now. If not, it has been recovered to a point before this
    /// backup and continued from there.
    pub lives: bool,
}

/// The windows of all backups, in the order of their WAL positions.
///
/// # Errors
/// When the archive cannot be read.
pub async fn windows(archive: &Archive) -> Result<Vec<Window>> {
    settled(async || read(archive).await).await
}

async fn read(archive: &Archive) -> Result<Vec<Window>> {
    let coverage = archive.coverage().await?;
    let timelines = timelines(archive, &coverage).await?;
    let lineage = lineage::of(archive, &coverage, &timelines).await?;
    let living = lineage.lived().first().map(|(life, _)| life.history.clone());
    let mut windows = Vec::new();
    let backups = archive.backups().await?;
    // Listed second: the packs of a backup are stored before its manifest.
    let stored: HashSet<Object> = archive.names(Object::BASE_FOLDER).await?.into_iter().collect();
    let is_stored = |pack: &Pack| stored.contains(&pack.object());
    for backup in backups {
        let Some(manifest) = archive.manifest(Object::Manifest(backup)).await? else {
            continue;
        };
        let history = match living.clone().filter(|living| manifest.is_on(living)) {
            Some(living) => living,
            None => history(archive, &manifest, Timeline::Latest, &timelines)
                .await?
                .unwrap_or_else(|| TimelineHistory::first(manifest.timeline)),
        };
        let route = Route::new(archive, &coverage, &history);
        let end = route.reach(manifest.start);
        let until = match end >= manifest.stop && manifest.packs.iter().all(is_stored) {
            true => latest(route, end).await?.max(Some(manifest.stopped)),
            false => None,
        };
        let kept = archive.kept(backup).await?;
        windows.push(Window {
            backup,
            parent: manifest.parent,
            bytes: manifest.bytes(),
            from: manifest.stopped,
            start: manifest.stop,
            until,
            end,
            lives: living
                .as_ref()
                .is_some_and(|living| living.timeline() == history.timeline()),
            timeline: history.timeline(),
            // A backup that is kept for good need not be recovered past its own end, so that
            // a gap after it does not matter.
            gap: route.gap(end).filter(|_| kept.is_none()),
            kept,
        });
    }
    windows.sort_by_key(|window| window.start);
    Ok(windows)
}

/// The time of the last commit before `end`, or that of the server's last report if it has been quiet since.
async fn latest(route: Route<'_>, end: Lsn) -> Result<Option<PgTimestamp>> {
    let heard = route.archive.heard(Object::Heard(route.history.timeline())).await?;
    let mut latest = heard.filter(|heard| heard.end <= end).map(|heard| heard.time);
    let mut at = end;
    for _ in 0..BACK_MAX {
        let Some(held) = route.coverage.find(route.history, Lsn(at.0.saturating_sub(1))) else {
            break;
        };
        let notes = route.archive.notes(held.object).await?;
        let committed = notes
            .frames
            .iter()
            .filter_map(|frame| Some(frame.notes.ends?.latest))
            .max();
        latest = latest.max(committed).max(notes.heard.map(|heard| heard.time));
        if latest.is_some() {
            break;
        }
        at = held.start;
    }
    Ok(latest)
}

/// Whether each backup can be restored to the end of the archive, oldest first. The error is the one that a
/// restore would return. If the cluster was recovered to a point before a backup, that backup is checked up
/// to the end of its own timeline.
///
/// # Errors
/// When the archive cannot be read.
pub async fn restorable(archive: &Archive) -> Result<Vec<(BackupId, Option<Error>)>> {
    let mut all = Vec::new();
    for backup in archive.backups().await? {
        let mut options = Options {
            backup: Some(backup),
            ..Options::new(Target::Latest, PathBuf::new())
        };
        let mut chosen = settled(async || choose(archive, &options, None).await.map(drop)).await;
        if matches!(chosen, Err(Error::NoTimeline { .. } | Error::Rivals(_))) {
            options.timeline = Timeline::Current;
            chosen = settled(async || choose(archive, &options, None).await.map(drop)).await;
        }
        all.push((backup, chosen.err()));
    }
    Ok(all)
}
