//! Fetches the files that a server asks for through `restore_command`, and those that it will ask for next.

mod ahead;

use std::path::Path;

use synapse_backup_catalog::{Coverage, Object};
use synapse_wal_xlog::{SegmentName, TimelineHistory, WalFile};
use tokio::io::AsyncWriteExt;

use crate::{Archive, Error, Result};

pub use ahead::{Ahead, WINDOW};

/// Whether the archive has a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fetched {
    /// The file was written to the path that was asked for.
    Found,
    /// The archive does not have the file, and nothing was written. For a recovering server this is the end of the
    /// archive.
    Missing,
}

/// Writes a file of `pg_wal` to `to`. A segment is written as a whole or not at all. If the archive has only the
/// beginning of a segment, the rest is filled with zeros, so that recovery ends after its last record.
///
/// # Errors
/// [`Error::Object`] for what is damaged, [`Error::Store`], [`Error::File`].
pub async fn fetch(archive: &Archive, name: &str, to: &Path) -> Result<Fetched> {
    match WalFile::parse(name, archive.segment_size()) {
        Ok(WalFile::Segment(segment)) => archive.fetch_segment(segment, to).await,
        Ok(WalFile::History(timeline)) => match archive.get(Object::History(timeline)).await? {
            None => Ok(Fetched::Missing),
            Some(text) => {
                tokio::fs::write(to, text).await.map_err(Error::file("write", to))?;
                Ok(Fetched::Found)
            }
        },
        // A server may ask for these names, but no archive has them.
        Ok(WalFile::Partial(_) | WalFile::Backup { .. }) | Err(_) => Ok(Fetched::Missing),
    }
}

impl Archive {
    async fn fetch_segment(&self, segment: SegmentName, to: &Path) -> Result<Fetched> {
        // The whole segment is tried first, because the archive nearly always has it. Only when it is missing are
        // pieces looked for.
        let whole = Coverage::new(self.segment_size(), [Object::Segment(segment)]);
        match self.write(&whole, segment, to).await {
            Err(error) if error.is_not_found() => {}
            ended => return ended,
        }
        let pieces = self.names(&Object::piece_folder(segment)).await?;
        self.write(&Coverage::new(self.segment_size(), pieces), segment, to)
            .await
    }

    async fn write(&self, coverage: &Coverage, segment: SegmentName, to: &Path) -> Result<Fetched> {
        let history = TimelineHistory::first(segment.timeline);
        let mut reading = self.read(coverage, &history, segment.start());
        let Some(first) = reading.next().await? else {
            return Ok(Fetched::Missing);
        };
        let unfinished = to.with_extension("unfinished");
        let mut file = tokio::fs::File::create(&unfinished)
            .await
            .map_err(Error::file("create", &unfinished))?;
        let mut bytes = Some(first);
        while let Some(now) = bytes.take() {
            file.write_all(&now).await.map_err(Error::file("write", &unfinished))?;
            if reading.position() < segment.end() {
                bytes = reading.next().await?;
            }
        }
        let length = segment.end().bytes_since(segment.start());
        file.set_len(length).await.map_err(Error::file("extend", &unfinished))?;
        file.flush().await.map_err(Error::file("write", &unfinished))?;
        // The server syncs each segment before it replays it. If the segment was fetched ahead, nothing is left to
        // write then.
        file.sync_all().await.map_err(Error::file("sync", &unfinished))?;
        tokio::fs::rename(&unfinished, to)
            .await
            .map_err(Error::file("rename", &unfinished))?;
        Ok(Fetched::Found)
    }
}
