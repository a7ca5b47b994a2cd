//! Archives the WAL that a server had not handed over when it stopped. Before its data directory is overwritten, this
//! WAL exists nowhere else.

use std::path::{Path, PathBuf};

use synapse_backup_catalog::Coverage;
use synapse_wal_types::Lsn;
use synapse_wal_xlog::{SegmentName, TimelineHistory, WalFile};
use tokio::fs;

use super::{Header, Pushing, index, partial, segments};
use crate::{Archive, Compression, Error, Result};

/// WAL in a server's `pg_wal` that continues that of the archive.
#[derive(Debug)]
pub struct Rest {
    archive: Archive,
    folder: PathBuf,
    /// Consecutive segments, in order.
    segments: Vec<SegmentName>,
    /// The end of the archived WAL.
    pub from: Lsn,
}

impl Rest {
    /// Looks for WAL in `pg_wal` that goes on where the archive ends. `None` when there is none, when another timeline
    /// has branched off the server's, and when the archive holds other WAL than the server: the WAL of a copy does not
    /// belong there.
    ///
    /// # Errors
    /// When a file or the archive cannot be read.
    pub async fn find(archive: &Archive, folder: &Path) -> Result<Option<Rest>> {
        let names = segments_of(archive, folder).await?;
        let Some(timeline) = names.iter().map(|segment| segment.timeline).max() else {
            return Ok(None);
        };
        let coverage = archive.coverage().await?.only(timeline);
        let Some(from) = coverage.end(timeline) else {
            return Ok(None);
        };
        let size = archive.segment_size();
        let first = SegmentName::at(from, timeline, size);
        // The segment with the last archived byte is compared, to find out whether the archive holds this server's WAL.
        let last = SegmentName::at(Lsn(from.0 - 1), timeline, size);
        if !archive.branches(timeline).await?.is_empty() || !is_same(archive, &coverage, folder, last, from).await? {
            return Ok(None);
        }
        let mut segments = Vec::new();
        let mut next = first;
        while names.contains(&next) && begins(folder, next).await && !is_left_over(folder, next, from).await {
            segments.push(next);
            next = next.next();
        }
        let rest = Rest {
            archive: archive.clone(),
            folder: folder.to_owned(),
            segments,
            from,
        };
        Ok(rest.has_more().await?.then_some(rest))
    }

    /// Whether there is a record after the archive's end.
    async fn has_more(&self) -> Result<bool> {
        let Some(segment) = self.segments.first() else {
            return Ok(false);
        };
        Ok(self.segments.len() > 1 || self.end_in(*segment).await? > self.from)
    }

    /// The end of the last whole record in a segment.
    async fn end_in(&self, segment: SegmentName) -> Result<Lsn> {
        let path = self.folder.join(segment.to_string());
        let header = Header::read(&path).await?;
        let bytes = fs::read(&path).await.map_err(Error::file("read", &path))?;
        Ok(index(&self.archive, segment, &header, &bytes).await?.checked())
    }

    /// Archives this WAL. It is durable on return.
    ///
    /// # Errors
    /// As [`push`](crate::push).
    pub async fn archive(&self, compression: Compression) -> Result<()> {
        let pushing = Pushing { compression, ahead: 0 };
        for (index, segment) in self.segments.iter().enumerate() {
            let path = self.folder.join(segment.to_string());
            let header = Header::read(&path).await?;
            if index + 1 < self.segments.len() {
                segments(&self.archive, &path, *segment, &header, &pushing).await?;
            } else {
                partial(&self.archive, &path, *segment, &header, compression).await?;
            }
        }
        Ok(())
    }
}

async fn segments_of(archive: &Archive, folder: &Path) -> Result<Vec<SegmentName>> {
    let mut entries = match fs::read_dir(folder).await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(Error::file("list", folder))?,
    };
    let mut names = Vec::new();
    while let Some(entry) = entries.next_entry().await.map_err(Error::file("list", folder))? {
        let name = entry.file_name();
        let parsed = name.to_str().map(|name| WalFile::parse(name, archive.segment_size()));
        if let Some(Ok(WalFile::Segment(segment))) = parsed {
            names.push(segment);
        }
    }
    Ok(names)
}

/// Whether a file holds the segment that its name says. PostgreSQL renames old segments to reuse them, and such a file
/// still holds the old one.
async fn begins(folder: &Path, segment: SegmentName) -> bool {
    let header = Header::read(&folder.join(segment.to_string())).await;
    header.is_ok_and(|header| header.start == segment.start())
}

/// Whether a file past the archive's end holds WAL of an abandoned timeline. A promotion reuses the old timeline's later
/// segments under their own numbers (`RemoveNonParentXlogFiles` in `xlog.c`), so their addresses are right.
async fn is_left_over(folder: &Path, segment: SegmentName, archived: Lsn) -> bool {
    let header = Header::read(&folder.join(segment.to_string())).await;
    segment.start() >= archived && header.is_ok_and(|header| header.timeline != segment.timeline)
}

/// Whether a segment's file has the same bytes as the archive, up to `upto`. A file that the server has only renamed
/// for reuse counts as the same: it says nothing, and the WAL that follows is checked record by record.
async fn is_same(
    archive: &Archive,
    coverage: &Coverage,
    folder: &Path,
    segment: SegmentName,
    upto: Lsn,
) -> Result<bool> {
    if !begins(folder, segment).await {
        return Ok(true);
    }
    let path = folder.join(segment.to_string());
    let file = fs::read(&path).await.map_err(Error::file("read", &path))?;
    let alone = TimelineHistory::first(segment.timeline);
    let begin = coverage
        .stretches(segment.timeline)
        .last()
        .map_or(upto, |stretch| stretch.start);
    let mut at = begin.max(segment.start());
    let mut reading = archive.read(coverage, &alone, at);
    while at < upto {
        let Some(archived) = reading.next().await? else { break };
        let place = usize::try_from(at.bytes_since(segment.start())).unwrap_or(usize::MAX);
        let length = archived
            .len()
            .min(usize::try_from(upto.bytes_since(at)).unwrap_or(usize::MAX));
        if file.get(place..place + length) != archived.get(..length) {
            return Ok(false);
        }
        at.0 += length as u64;
    }
    Ok(true)
}
