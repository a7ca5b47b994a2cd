//! Checks whether the archive can be restored from: every byte is read back and verified.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use synapse_backup_catalog::wal::Indexer;
use synapse_backup_catalog::{Coverage, Manifest, Object, Pack, Stretch};
use synapse_wal_types::{Lsn, TimelineId};
use synapse_wal_xlog::{Reader, SegmentName, TimelineHistory};

use crate::{Archive, Error, Result, cut, cut_files};

/// The result of a verification.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Verified {
    /// Bytes of WAL that were read, uncompressed.
    pub wal_bytes: u64,
    /// Records in this WAL. Of each, the checksum and the link to the record before were checked.
    pub records: u64,
    /// Backups whose manifest and packs fit together.
    pub backups: usize,
    /// Frames of backups that were read.
    pub frames: u64,
    /// What is wrong; empty when every backup can be restored and all WAL replayed.
    pub problems: Vec<Problem>,
}

/// A fault in the archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Problem {
    /// Where: an object, or a stretch of WAL.
    pub place: String,
    /// What is wrong with it.
    pub what: String,
}

/// Reads the whole archive.
///
/// # Errors
/// [`Error::Store`] when the store fails; whatever is damaged is a [`Problem`].
pub async fn verify(archive: &Archive, told: &(dyn Fn(&Verified) + Send + Sync)) -> Result<Verified> {
    let mut verified = Verified::default();
    let coverage = archive.coverage().await?;
    let begun = begun(archive).await?;
    for timeline in coverage.timelines() {
        let stretches = coverage.stretches(timeline);
        for gap in stretches.windows(2) {
            let [before, after] = gap else { continue };
            // With a backup that is kept for good, `prune` keeps only the WAL that was written while it was taken. The
            // gap behind that WAL is no fault.
            let mut of_backups = begun
                .iter()
                .filter(|(start, _)| (before.start..before.end).contains(start));
            if of_backups.clone().count() > 0 && of_backups.all(|(_, is_kept)| *is_kept) {
                continue;
            }
            verified.problem(
                format!("timeline {timeline}"),
                format!(
                    "WAL from {} to {} is missing: nothing can be recovered across it",
                    before.end, after.start
                ),
            );
        }
        let own = coverage.only(timeline);
        for stretch in stretches {
            wal(archive, &own, timeline, stretch, &mut verified, told).await?;
        }
    }
    let packs: BTreeMap<Object, u64> = archive.objects(Object::BASE_FOLDER).await?.into_iter().collect();
    let mut seen = BTreeSet::new();
    for id in archive.backups().await? {
        let object = Object::Manifest(id);
        match archive.manifest(object).await {
            Ok(Some(manifest)) => {
                verified.backups += 1;
                reach(archive, &coverage, &manifest, &mut verified).await?;
                frames(archive, &manifest, &packs, &mut seen, &mut verified, told).await?;
                whole(archive, &manifest, &mut verified).await?;
            }
            Ok(None) => {}
            Err(error @ Error::Store(_)) => return Err(error),
            Err(error) => verified.problem(object, error.with_causes()),
        }
    }
    Ok(verified)
}

/// The start position of each backup, and whether the backup is kept for good.
async fn begun(archive: &Archive) -> Result<Vec<(Lsn, bool)>> {
    let mut begun = Vec::new();
    for backup in archive.backups().await? {
        let kept = archive.kept(backup).await?;
        // A damaged manifest is reported later, when the backups are checked.
        if let Ok(Some(manifest)) = archive.manifest(Object::Manifest(backup)).await {
            begun.push((manifest.start, kept.is_some()));
        }
    }
    Ok(begun)
}

impl Verified {
    fn problem(&mut self, place: impl ToString, what: impl ToString) {
        self.problems.push(Problem {
            place: place.to_string(),
            what: what.to_string(),
        });
    }
}

/// Checks WAL without gaps: the checksum of each frame and record, and the link from each record to the one before.
/// After damage it goes on with the next segment.
async fn wal(
    archive: &Archive,
    coverage: &Coverage,
    timeline: TimelineId,
    stretch: Stretch,
    verified: &mut Verified,
    told: &(dyn Fn(&Verified) + Send + Sync),
) -> Result<()> {
    let (size, history) = (archive.segment_size(), TimelineHistory::first(timeline));
    let mut from = stretch.start;
    while from < stretch.end {
        let Ok(reader) = Reader::at_page(from, size) else {
            verified.problem(
                format!("timeline {timeline}"),
                format!("WAL begins at {from}, in the midst of a page"),
            );
            return Ok(());
        };
        let mut indexer = Indexer::new(reader.of_system(archive.identity().system));
        let mut reading = archive.read(coverage, &history, from);
        let fault = loop {
            match reading.next().await {
                Ok(None) => return Ok(()),
                Ok(Some(bytes)) => {
                    verified.wal_bytes += bytes.len() as u64;
                    if let Err(error) = indexer.feed(&bytes) {
                        break Error::Wal(error).with_causes();
                    }
                    verified.records += u64::from(indexer.take_frame().records);
                    drop(indexer.take_noted());
                    told(verified);
                }
                Err(error @ Error::Store(_)) => return Err(error),
                Err(error) => break error.with_causes(),
            }
        };
        let segment = SegmentName::at(Lsn(reading.position().0.saturating_sub(1).max(from.0)), timeline, size);
        verified.problem(Object::Segment(segment), fault);
        from = segment.end();
    }
    Ok(())
}

/// Checks that the archive has the WAL up to the end of a backup, without which the backup cannot be restored.
async fn reach(archive: &Archive, coverage: &Coverage, manifest: &Manifest, verified: &mut Verified) -> Result<()> {
    let history = archive.history(manifest.timeline).await?;
    let reached = coverage.reach(&history, manifest.start);
    if reached < manifest.stop {
        verified.problem(
            Object::Manifest(manifest.id),
            format!(
                "it needs WAL up to {}, and the archive has it up to {reached}",
                manifest.stop
            ),
        );
    }
    Ok(())
}

/// Checks the files without which no server starts.
async fn whole(archive: &Archive, manifest: &Manifest, verified: &mut Verified) -> Result<()> {
    let hint = "hint: take a new backup. A restore uses an older one if it can, and this is reported until the backup is pruned";
    match cut_files(archive, manifest).await {
        Ok(files) => {
            for file in files {
                verified.problem(format!("backup {}", manifest.id), format!("{file}; {hint}"));
            }
        }
        // A frame that is missing or damaged has been reported, under the name of its pack.
        Err(error) if !verified.problems.is_empty() => tracing::debug!(%error, "cannot look into a backup"),
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Reads the frames that a backup refers to, except those that were read for another backup already.
async fn frames(
    archive: &Archive,
    manifest: &Manifest,
    objects: &BTreeMap<Object, u64>,
    seen: &mut BTreeSet<(Pack, u64)>,
    verified: &mut Verified,
    told: &(dyn Fn(&Verified) + Send + Sync),
) -> Result<()> {
    if let Err(error) = manifest.check() {
        verified.problem(Object::Manifest(manifest.id), error);
        return Ok(());
    }
    let mut missing = BTreeSet::new();
    for frame in &manifest.frames {
        let pack = manifest.packs[frame.pack as usize];
        let object = pack.object();
        let end = frame.offset + u64::from(frame.stored);
        if objects.get(&object).is_none_or(|bytes| *bytes < end) {
            if missing.insert(pack) {
                verified.problem(
                    object,
                    format!("{} needs it, and it is missing or too short", manifest.id),
                );
            }
        } else if seen.insert((pack, frame.offset)) {
            match cut::frame(archive, manifest, frame).await {
                Ok(_) => verified.frames += 1,
                Err(error @ Error::Store(_)) => return Err(error),
                Err(error) => verified.problem(object, error.with_causes()),
            }
            told(verified);
        }
    }
    Ok(())
}
