//! Chooses the backup to restore, the timeline to follow, and the record at which recovery stops.

use std::collections::BTreeSet;

use synapse_backup_archive::{self as archive, Archive, Reading};
use synapse_backup_catalog::target::{Ask, Ended, Landmark, Outcome, Search, Stop, Target};
use synapse_backup_catalog::{BackupId, Coverage, Heard, Manifest, Object, Stretch};
use synapse_backup_store as store;
use synapse_wal_types::{Lsn, PgTimestamp, TimelineId};
use synapse_wal_xlog::TimelineHistory;

use crate::ahead::NotesAhead;
use crate::begins::has_checkpoint;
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

/// Finds the newest backup from which the target can be reached.
pub(crate) async fn choose(archive: &Archive, options: &Options) -> Result<Choice> {
    let coverage = archive.coverage().await?;
    let timelines = timelines(archive, &coverage).await?;
    let line = line(archive, &coverage, &timelines, options).await?;
    let mut backups = archive.backups().await?;
    backups.retain(|backup| options.backup.is_none_or(|wanted| wanted == *backup));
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
        match attempt(
            archive,
            &coverage,
            &history,
            &manifest,
            (&options.target, line.as_ref()),
        )
        .await?
        {
            Ok(stop) => {
                let stop = match options.action {
                    Action::Pause => readable(archive, &coverage, &history, &manifest, stop).await?,
                    Action::Promote | Action::Shutdown => stop,
                };
                let transaction = transaction(archive, &coverage, &history, &manifest, &stop).await?;
                let left_out = clocks::left_out(archive, &coverage, &history, &options.target, &stop).await?;
                let gap = gap(&coverage, &history, coverage.reach(&history, manifest.start));
                let gap = gap.filter(|_| options.target == Target::Latest);
                return Ok(Choice {
                    manifest,
                    history,
                    stop,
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
    let files = archive.objects(Object::HISTORY_FOLDER).await?;
    let files = files.into_iter().filter_map(|(object, _)| match object {
        Object::History(timeline) => Some(timeline),
        Object::Identity
        | Object::Segment(_)
        | Object::Piece(_)
        | Object::Heard(_)
        | Object::Retired(_)
        | Object::Refused(_)
        | Object::Manifest(_)
        | Object::Unfinished(_)
        | Object::Kept(_)
        | Object::Point { .. }
        | Object::Databases(_)
        | Object::Pack { .. } => None,
    });
    Ok(files.chain(coverage.timelines()).collect())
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
async fn attempt(
    archive: &Archive,
    coverage: &Coverage,
    history: &TimelineHistory,
    manifest: &Manifest,
    (target, line): (&Target, Option<&Line>),
) -> Result<Result<Stop>> {
    let backup = manifest.id;
    let end = coverage.reach(history, manifest.start);
    let gap = gap(coverage, history, end);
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
    if !has_checkpoint(archive, coverage, history, manifest).await? {
        return Ok(Err(Error::Foreign { backup }));
    }
    // By its server's clock the backup ended after the target time. It may hold later changes even if no
    // later commit in the WAL shows it.
    if matches!(target, Target::Time(time, _) if manifest.stopped > *time) {
        return Ok(Err(early()));
    }
    let mut search = Search::new(
        target,
        history,
        archive.segment_size(),
        (manifest.start, manifest.stop),
        end,
    );
    if let Some(heard) = heard(archive, history.timeline()).await? {
        search.heard(heard);
    }
    // Nothing was committed on this timeline after the cluster had moved to another one. This can only be relied on
    // when no WAL is missing: the missing WAL may have commits from before the move.
    if let Some(line) = line.filter(|line| gap.is_none() && end >= line.taken_up)
        && let Some(time) = line.left
    {
        search.heard(Heard { end, time });
    }
    Ok(match run(archive, coverage, history, search).await? {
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
async fn readable(
    archive: &Archive,
    coverage: &Coverage,
    history: &TimelineHistory,
    manifest: &Manifest,
    stop: Stop,
) -> Result<Stop> {
    if !matches!(stop.landmark, Landmark::Before(_) | Landmark::End) {
        return Ok(stop);
    }
    let size = archive.segment_size();
    let upto = stop.end.min(coverage.reach(history, manifest.start));
    let search = Search::last_settled(history, size, manifest.start, upto);
    let found = run_within(archive, coverage, history, search, LOOK_BACK_MAX).await?;
    Ok(match found {
        Some(Outcome::Found(settled)) if settled.end >= manifest.stop => Stop {
            landmark: stop.landmark,
            ..settled
        },
        Some(_) | None => stop,
    })
}

/// The last transaction that ends before recovery stops.
async fn transaction(
    archive: &Archive,
    coverage: &Coverage,
    history: &TimelineHistory,
    manifest: &Manifest,
    stop: &Stop,
) -> Result<Option<Ended>> {
    // After a switch to a new segment, the archive may lack the zeros that fill up the old one.
    let upto = stop.end.min(coverage.reach(history, manifest.start));
    let found = last_ended(archive, coverage, history, (manifest.start, upto)).await?;
    Ok(found.map(|(_, ended)| ended))
}

/// The last transaction that ends between two positions, and the end of its record.
pub(crate) async fn last_ended(
    archive: &Archive,
    coverage: &Coverage,
    history: &TimelineHistory,
    (start, upto): (Lsn, Lsn),
) -> Result<Option<(Lsn, Ended)>> {
    let search = Search::last_transaction(history, archive.segment_size(), start, upto);
    Ok(match run(archive, coverage, history, search).await? {
        Outcome::Found(Stop {
            landmark: Landmark::After(ended),
            end,
            ..
        }) => Some((end, ended)),
        Outcome::Found(_) | Outcome::Late { .. } | Outcome::Absent => None,
    })
}

/// Reads from the archive what a search asks for, until the search ends.
async fn run(archive: &Archive, coverage: &Coverage, history: &TimelineHistory, search: Search<'_>) -> Result<Outcome> {
    let outcome = run_within(archive, coverage, history, search, usize::MAX).await?;
    Ok(outcome.expect("no archive has so much WAL"))
}

/// Like [`run`], but returns `None` when the search asks for WAL more than `most` times.
async fn run_within(
    archive: &Archive,
    coverage: &Coverage,
    history: &TimelineHistory,
    mut search: Search<'_>,
    most: usize,
) -> Result<Option<Outcome>> {
    let mut asked = 0;
    let mut reading: Option<Reading<'_>> = None;
    let mut notes = NotesAhead::new(archive, coverage, history);
    loop {
        match search.ask() {
            Ask::Notes(lsn) => {
                let notes = notes.at(lsn).await?.ok_or_else(|| missing(lsn, history))?;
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
                let mut current = current.unwrap_or_else(|| archive.read(coverage, history, from));
                let bytes = current.next().await?.ok_or_else(|| missing(from, history))?;
                search.wal(&bytes).map_err(|source| Error::Wal { near: from, source })?;
                reading = Some(current);
            }
            Ask::Nothing(outcome) => return Ok(Some(outcome)),
        }
    }
}

/// The error for WAL that the archive had when it was listed, and that is now gone.
pub(crate) fn missing(lsn: Lsn, history: &TimelineHistory) -> Error {
    let timeline = history.timeline();
    archive::Error::Missing { lsn, timeline }.into()
}

/// The last WAL position that a server has reported for this timeline while it wrote nothing.
pub(crate) async fn heard(archive: &Archive, timeline: TimelineId) -> Result<Option<Heard>> {
    Ok(archive.heard(Object::Heard(timeline)).await?)
}

/// The gap that begins at `end`, if the archive has later WAL of this history.
pub(crate) fn gap(coverage: &Coverage, history: &TimelineHistory, end: Lsn) -> Option<Stretch> {
    let ancestors = history.ancestors().iter().map(|branch| branch.timeline);
    let timelines = ancestors.chain([history.timeline()]);
    let later = timelines.flat_map(|timeline| {
        let left = history.left_at(timeline).unwrap_or(Lsn::MAX);
        let stretches = coverage.stretches(timeline).into_iter();
        stretches
            .map(|stretch| stretch.start)
            .filter(move |start| (end..left).contains(start))
    });
    let next = later.filter(|start| *start > end).min()?;
    Some(Stretch { start: end, end: next })
}
