//! Chooses the backup to restore, the timeline to follow, and the record at which recovery stops.

use std::collections::BTreeSet;

use synapse_backup_archive::{self as archive, Archive, cut_files};
use synapse_backup_catalog::target::{Ended, Landmark, Outcome, Search, Stop, Target};
use synapse_backup_catalog::{BackupId, Coverage, CutFile, Heard, Manifest, Object, Stretch};
use synapse_backup_store as store;
use synapse_wal_types::{Lsn, PgTimestamp, TimelineId};
use synapse_wal_xlog::TimelineHistory;

use crate::begins::has_checkpoint;
use crate::route::Route;
use crate::{Action, Error, Options, Result, Timeline, clocks, lineage};

/// How often an action is tried while the archive changes under it.
const TRIES: usize = 5;
/// How many pieces of WAL are searched backwards for the last record that ends or prepares a transaction. If a
/// running transaction has written more than that since, the paused server holds its locks.
const LOOK_BACK_MAX: usize = 200;

/// What has been chosen for a recovery.
#[derive(Debug)]
pub(crate) struct Choice {
    pub(crate) manifest: Manifest,
    pub(crate) history: TimelineHistory,
    pub(crate) stop: Stop,
    /// The end of the target's record. A server that pauses may stop before it.
    pub(crate) target_end: Lsn,
    /// The last transaction that is recovered, unless it is older than the backup.
    pub(crate) transaction: Option<Ended>,
    /// The last transaction that is not recovered although it ended before the target time.
    pub(crate) left_out: Option<Ended>,
    /// The gap in the archived WAL at which a recovery to the latest state ends.
    pub(crate) gap: Option<Stretch>,
    pub(crate) coverage: Coverage,
}

/// Repeats an action that failed because an object is gone: when a segment is complete, it replaces its pieces, which
/// may have been listed just before.
pub(crate) async fn settled<T>(act: impl AsyncFn() -> Result<T>) -> Result<T> {
    for _ in 1..TRIES {
        match act().await {
            Err(Error::Archive(
                archive::Error::Missing { .. } | archive::Error::Store(store::Error::NotFound { .. }),
            )) => {}
            done => return done,
        }
    }
    act().await
}

/// Finds the newest backup from which the target can be reached and a server starts. If each has a file that is not
/// whole, it returns the newest with these files: their rows are still to be had.
pub(crate) async fn choose_whole(archive: &Archive, options: &Options) -> Result<(Choice, Vec<CutFile>)> {
    let newest = choose(archive, options, None).await?;
    let cut = cut_in(archive, &newest.manifest).await?;
    let mut before = newest.manifest.id;
    while !cut.is_empty() {
        let older = match choose(archive, options, Some(before)).await {
            // An older backup may lead to a gap in the WAL, or along another timeline.
            Ok(older) if older.target_end == newest.target_end && older.history == newest.history => older,
            Err(error @ Error::Archive(_)) => return Err(error),
            Ok(_) | Err(_) => break,
        };
        if cut_in(archive, &older.manifest).await?.is_empty() {
            return Ok((older, Vec::new()));
        }
        before = older.manifest.id;
    }
    Ok((newest, cut))
}

async fn cut_in(archive: &Archive, manifest: &Manifest) -> Result<Vec<CutFile>> {
    match cut_files(archive, manifest).await {
        Err(archive::Error::Object { source, .. }) => Err(Error::Frame {
            backup: manifest.id,
            source,
        }),
        found => Ok(found?),
    }
}

/// Finds the newest backup from which the target can be reached, among those that are older than `before`.
pub(crate) async fn choose(archive: &Archive, options: &Options, before: Option<BackupId>) -> Result<Choice> {
    let coverage = archive.coverage().await?;
    let timelines = timelines(archive, &coverage).await?;
    let line = line(archive, &coverage, &timelines, options).await?;
    let mut backups = archive.backups().await?;
    backups.retain(|backup| options.backup.is_none_or(|wanted| wanted == *backup));
    backups.retain(|backup| before.is_none_or(|before| *backup < before));
    let mut refused = None;
    for backup in backups.into_iter().rev() {
        if began_too_late(backup, &options.target) && refused.is_some() {
            continue;
        }
        let Some(manifest) = archive.manifest(Object::Manifest(backup)).await? else {
            continue;
        };
        let history = match &line {
            Some(line) => Some(line.history.clone()).filter(|history| manifest.is_on(history)),
            None => history(archive, &manifest, options.timeline, &timelines).await?,
        };
        let Some(history) = history else {
            refused.get_or_insert(Error::NoTimeline {
                timeline: match (options.timeline, &line) {
                    (Timeline::Number(timeline), _) => timeline.to_string(),
                    (Timeline::Latest, Some(line)) => line.history.timeline().to_string(),
                    (Timeline::Latest | Timeline::Current, _) => manifest.timeline.to_string(),
                },
            });
            continue;
        };
        let route = Route::new(archive, &coverage, &history);
        match attempt(route, &manifest, &options.target, line.as_ref()).await? {
            Ok(stop) => {
                let target_end = stop.end;
                let stop = match options.action {
                    Action::Pause => readable(route, &manifest, stop).await?,
                    Action::Promote | Action::Shutdown => stop,
                };
                let end = route.reach(manifest.start);
                // After a switch to a new segment, the archive may lack the zeros that fill up the old one.
                let last = route.last_ended(manifest.start, stop.end.min(end)).await?;
                let transaction = last.map(|(_, ended)| ended);
                let left_out = clocks::left_out(route, &options.target, &stop).await?;
                let gap = route.gap(end).filter(|_| options.target == Target::Latest);
                return Ok(Choice {
                    manifest,
                    history,
                    stop,
                    target_end,
                    transaction,
                    left_out,
                    gap,
                    coverage,
                });
            }
            // From older backups recovery reaches no further.
            Err(late @ Error::Late { .. }) => return Err(late),
            // An unusable backup says nothing about the target. Its error is returned only if no
            // other backup gives a better one.
            Err(broken @ (Error::Broken { .. } | Error::Foreign { .. })) => {
                refused.get_or_insert(broken);
            }
            Err(other) => refused = Some(other),
        }
    }
    Err(refused.unwrap_or(Error::NoBackup { named: options.backup }))
}

/// Whether a backup's name alone shows that it began after the target time. The first such backup is tried
/// nevertheless, for its error message.
fn began_too_late(backup: BackupId, target: &Target) -> bool {
    matches!(target, Target::Time(time, _) if backup > BackupId::at(*time))
}

/// A timeline that the cluster is on, or was on.
struct Line {
    history: TimelineHistory,
    /// When the cluster left it for another timeline, if it did.
    left: Option<PgTimestamp>,
    /// The last position at which another timeline branches off from it.
    taken_up: Lsn,
}

/// The timeline that the cluster is on, or was on at the target time. `None` if the
/// options ask for a certain timeline.
async fn line(
    archive: &Archive,
    coverage: &Coverage,
    timelines: &BTreeSet<TimelineId>,
    options: &Options,
) -> Result<Option<Line>> {
    if options.timeline != Timeline::Latest {
        return Ok(None);
    }
    let lineage = lineage::of(archive, coverage, timelines).await?;
    let time = match &options.target {
        Target::Time(time, _) => Some(*time),
        Target::Latest | Target::Immediate | Target::Lsn(..) | Target::Xid(..) | Target::Name(_) => None,
    };
    let life = lineage.at(time)?;
    Ok(life.map(|life| Line {
        history: life.history.clone(),
        left: lineage.left(life),
        taken_up: lineage.taken_up(life).unwrap_or(Lsn::ZERO),
    }))
}

/// All timelines of which the archive has WAL or a history file.
pub(crate) async fn timelines(archive: &Archive, coverage: &Coverage) -> Result<BTreeSet<TimelineId>> {
    let mut timelines: BTreeSet<TimelineId> = coverage.timelines().collect();
    for object in archive.names(Object::HISTORY_FOLDER).await? {
        if let Object::History(timeline) = object {
            timelines.insert(timeline);
        }
    }
    Ok(timelines)
}

/// The history of the timeline that was asked for, if recovery can follow it from the backup; `None` if it cannot.
pub(crate) async fn history(
    archive: &Archive,
    manifest: &Manifest,
    wanted: Timeline,
    timelines: &BTreeSet<TimelineId>,
) -> Result<Option<TimelineHistory>> {
    let candidates: Vec<TimelineId> = match wanted {
        Timeline::Current => vec![manifest.timeline],
        Timeline::Number(timeline) => vec![timeline],
        Timeline::Latest => {
            let later = timelines.range(manifest.timeline..).rev().copied();
            later.chain([manifest.timeline]).collect()
        }
    };
    for timeline in candidates {
        let history = archive.history(timeline).await?;
        if manifest.is_on(&history) {
            return Ok(Some(history));
        }
    }
    Ok(None)
}

/// Searches for the target in the WAL after one backup. The inner error says why this backup cannot be used.
async fn attempt(route: Route<'_>, manifest: &Manifest, target: &Target, line: Option<&Line>) -> Result<Result<Stop>> {
    let Route { archive, history, .. } = route;
    let backup = manifest.id;
    let end = route.reach(manifest.start);
    let gap = route.gap(end);
    let early = || Error::Early {
        target: target.clone(),
        earliest: backup,
        lsn: manifest.stop,
        time: manifest.stopped,
    };
    if end < manifest.stop {
        return Ok(Err(Error::Broken {
            backup,
            stop: manifest.stop,
            end,
            gap,
        }));
    }
    if !has_checkpoint(route, manifest).await? {
        return Ok(Err(Error::Foreign { backup }));
    }
    // By its server's clock the backup ended after the target time. It may hold later changes even if no
    // later commit in the WAL shows it.
    if matches!(target, Target::Time(time, _) if manifest.stopped > *time) {
        return Ok(Err(early()));
    }
    let size = archive.segment_size();
    let mut search = Search::new(target, history, size, (manifest.start, manifest.stop), end);
    if let Some(heard) = archive.heard(Object::Heard(history.timeline())).await? {
        search.heard(heard);
    }
    // Nothing was committed on this timeline after the cluster had moved to another one. This can only be relied on
    // when no WAL is missing: the missing WAL may have commits from before the move.
    if let Some(line) = line.filter(|line| gap.is_none() && end >= line.taken_up)
        && let Some(time) = line.left
    {
        search.heard(Heard { end, time });
    }
    Ok(match route.run(search).await? {
        Outcome::Found(stop) if stop.end < manifest.stop => Err(early()),
        Outcome::Found(stop) => Ok(stop),
        Outcome::Late { known, end } => Err(Error::Late {
            target: target.clone(),
            end,
            known,
            gap,
        }),
        Outcome::Absent => Err(Error::Absent {
            target: target.clone(),
            backup,
            from: manifest.start,
            end,
            gap,
        }),
    })
}

/// Where a server should pause that is to be read: after the last record that ends or prepares a transaction. Any
/// records between it and `stop` belong to transactions that are still running. A server that paused after those
/// would hold their locks for ever.
async fn readable(route: Route<'_>, manifest: &Manifest, stop: Stop) -> Result<Stop> {
    if !matches!(stop.landmark, Landmark::Before(_) | Landmark::End) {
        return Ok(stop);
    }
    let size = route.archive.segment_size();
    let upto = stop.end.min(route.reach(manifest.start));
    let search = Search::last_settled(route.history, size, manifest.start, upto);
    let found = route.run_within(search, LOOK_BACK_MAX).await?;
    Ok(match found {
        Some(Outcome::Found(settled)) if settled.end >= manifest.stop => Stop {
            landmark: stop.landmark,
            ..settled
        },
        Some(_) | None => stop,
    })
}
