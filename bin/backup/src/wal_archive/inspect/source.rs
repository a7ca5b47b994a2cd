use std::fs::File;
use std::io::Read;
use std::path::PathBuf;

use anyhow::{Context, bail};
use synapse_bin_backup::Place;
use synapse_wal_types::{Lsn, TimelineId};
use synapse_wal_xlog::{Event, LONG_HEADER_BYTES, PageHeader, Reader, Record, SegmentSize};

/// How many bytes are read at once. Records that lie entirely within them are not copied, and the bytes stay in the
/// processor's cache. With 256 KiB the copy from the kernel took twice as long, and most of the whole time.
const READ_BYTES: usize = 32 << 10;

/// Whether a record was the last one that is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    More,
    Enough,
}

type Look<'a> = &'a mut dyn FnMut(&Record<'_>) -> anyhow::Result<Next>;

/// Reads consecutive segment files.
pub(super) fn files(paths: &[PathBuf], look: Look<'_>) -> anyhow::Result<()> {
    let mut reader: Option<Reader> = None;
    let mut bytes = vec![0; READ_BYTES];
    for path in paths {
        let mut file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
        let mut read = file.read(&mut bytes)?;
        let header = PageHeader::read(Lsn::ZERO, bytes.get(..LONG_HEADER_BYTES.min(read)).unwrap_or_default())
            .with_context(|| format!("{} is no WAL segment", path.display()))?;
        let Some(long) = header.long else {
            bail!("{} does not begin like a WAL segment", path.display());
        };
        let reader = match &mut reader {
            Some(reader) if reader.position() == header.address => reader,
            _ => reader.insert(Reader::at_page(header.address, SegmentSize::new(long.segment_size)?)?),
        };
        while read > 0 {
            if feed(reader, &bytes[..read], look).with_context(|| path.display().to_string())? == Next::Enough {
                return Ok(());
            }
            read = file.read(&mut bytes)?;
        }
    }
    Ok(())
}

/// Reads the archive from `start`, by default from its beginning.
pub(super) async fn archive(
    place: &Place,
    timeline: Option<TimelineId>,
    start: Option<Lsn>,
    look: Look<'_>,
) -> anyhow::Result<()> {
    let archive = place.archive().await?;
    let coverage = archive.coverage().await?;
    let Some(timeline) = timeline.or_else(|| coverage.timelines().last()) else {
        bail!("the archive holds no WAL yet");
    };
    let history = archive.history(timeline).await?;
    let first = history.ancestors().first().map_or(timeline, |branch| branch.timeline);
    let oldest = coverage
        .stretches(first)
        .into_iter()
        .chain(coverage.stretches(timeline))
        .next();
    let from = start.or(oldest.map(|stretch| stretch.start)).unwrap_or(Lsn::ZERO);
    // Reading begins at the segment's start, because a record can only be found from those before it.
    let offset = u64::from(archive.segment_size().offset(from));
    let from = Lsn(from.0 - offset);
    let mut reading = archive.read(&coverage, &history, from);
    let mut reader = Reader::at_page(from, archive.segment_size())?;
    let mut any = false;
    while let Some(bytes) = reading.next().await? {
        any = true;
        if feed(&mut reader, &bytes, look)? == Next::Enough {
            return Ok(());
        }
    }
    if !any {
        bail!(
            "the archive has no WAL at {from} for timeline {timeline}; hint: `wal-archive list` shows the \
                 archived WAL"
        );
    }
    Ok(())
}

fn feed(reader: &mut Reader, bytes: &[u8], look: Look<'_>) -> anyhow::Result<Next> {
    let mut feed = reader.feed(bytes);
    while let Some(event) = feed.poll()? {
        if let Event::Record(record) = event
            && look(&record)? == Next::Enough
        {
            return Ok(Next::Enough);
        }
    }
    Ok(Next::More)
}
