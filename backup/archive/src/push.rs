//! Archives the files that the server hands to `archive_command`, one after the other.

mod frames;
mod rest;
mod state;

use std::path::{Path, PathBuf};

use bytes::Bytes;
use synapse_backup_catalog::wal::{Contents, Indexer, Noted};
use synapse_backup_catalog::{Identity, Object, Piece};
use synapse_backup_store::{Created, Store};
use synapse_wal_types::{Lsn, TimelineId};
use synapse_wal_xlog::{LONG_HEADER_BYTES, PageHeader, SegmentName, SegmentSize, Version, WalFile};
use tokio::fs::File;
use tokio::io::AsyncReadExt;
use tokio::task::JoinHandle;

use crate::sealing::{Compression, Sealing};
use crate::{Archive, Error, Result};
use frames::{Frames, Segment};
pub use rest::Rest;
use state::state;

/// How files are pushed.
#[derive(Clone, Copy, Debug)]
pub struct Pushing {
    /// How they are compressed.
    pub compression: Compression,
    /// How many of the following segments are archived in the same call, if the server has them ready. The server still
    /// hands over each of them later, and that call returns at once.
    pub ahead: usize,
}

/// The outcome of a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pushed {
    /// The file is archived now, and so are `ahead` of the segments that follow it.
    Archived {
        /// Segments beyond the one that was asked for.
        ahead: usize,
    },
    /// The archive had the file already: with the same bytes, or as the old primary wrote it after another timeline had
    /// branched off within this segment.
    Known,
    /// The archive does not need the file: it is the history file of a base backup (`.backup`), or has no whole record.
    Unneeded,
}

/// Archives a file of `pg_wal`. It is durable on return. Calling this again is harmless.
///
/// # Errors
/// [`Error::Differs`] when other contents are archived under that name, [`Error::Wal`] when the file is damaged,
/// [`Error::NoWalFile`]. What was archived before stays as it is.
pub async fn push(store: Store, path: &Path, pushing: &Pushing) -> Result<Pushed> {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if name.ends_with(".history") {
        return history(store, path).await;
    }
    if name.ends_with(".backup") {
        return Ok(Pushed::Unneeded);
    }
    let header = Header::read(path).await?;
    let archive = Archive::of(store, &header.identity()).await?;
    match WalFile::parse(name, header.size).map_err(|error| Error::no_wal_file(path, error))? {
        WalFile::Segment(segment) if segment.start() != header.start => {
            let reason = format!("its first page is of {}, not of {}", header.start, segment.start());
            Err(Error::no_wal_file(path, reason))
        }
        WalFile::Segment(segment) => match segments(&archive, path, segment, &header, pushing).await {
            // With `archive_mode = always` a standby also hands over the segment in which a timeline ended. There are
            // no records after that end.
            Err(Error::Wal(_)) if archive.is_left_in(segment).await? => {
                partial(&archive, path, segment, &header, pushing.compression).await
            }
            // The archived segment is that of the old primary, which went on writing after the other timeline had
            // branched off. It stays. Servers on the new timeline do not need what follows the branch.
            Err(Error::Differs { .. }) if archive.is_left_in(segment).await? => Ok(Pushed::Known),
            Err(error @ Error::Differs { .. }) => {
                archive.note_refused(segment).await;
                Err(error)
            }
            pushed => pushed,
        },
        WalFile::Partial(segment) => partial(&archive, path, segment, &header, pushing.compression).await,
        WalFile::Backup { .. } | WalFile::History(_) => Ok(Pushed::Unneeded),
    }
}

/// What the header of a segment's first page says.
struct Header {
    start: Lsn,
    timeline: TimelineId,
    version: Version,
    size: SegmentSize,
    system: synapse_wal_types::SystemId,
}

impl Header {
    async fn read(path: &Path) -> Result<Header> {
        let mut bytes = [0; LONG_HEADER_BYTES];
        let mut file = File::open(path).await.map_err(Error::file("open", path))?;
        file.read_exact(&mut bytes).await.map_err(Error::file("read", path))?;
        let page = PageHeader::read(Lsn::ZERO, &bytes).map_err(|error| Error::no_wal_file(path, error))?;
        let long = page
            .long
            .ok_or_else(|| Error::no_wal_file(path, "it does not begin like a segment"))?;
        let size = SegmentSize::new(long.segment_size).map_err(|error| Error::no_wal_file(path, error))?;
        Ok(Header {
            start: page.address,
            timeline: page.timeline,
            version: page.version,
            size,
            system: long.system,
        })
    }

    fn identity(&self) -> Identity {
        Identity {
            format: Identity::FORMAT,
            system: self.system,
            major: self.version.major(),
            segment_bytes: self.size.bytes(),
        }
    }

    fn contents(&self, segment: SegmentName) -> Contents {
        Contents {
            system: self.system,
            major: self.version.major(),
            timeline: segment.timeline,
            start: segment.start(),
        }
    }
}

/// Archives the segment that was asked for, and the following ones that the server has ready.
async fn segments(
    archive: &Archive,
    path: &Path,
    first: SegmentName,
    header: &Header,
    pushing: &Pushing,
) -> Result<Pushed> {
    if known(archive, path, first).await? {
        return Ok(Pushed::Known);
    }
    let history = archive.history(first.timeline).await?;
    let mut indexer = archive.indexer(&history, first.start(), header.version).await?;
    let folder = path.parent().unwrap_or(Path::new(""));
    let mut frames = Frames::begin(folder, first, *pushing);
    let mut segments = 0;
    // One segment is made durable while the next one is read. They are stored in order. The last one is durable before
    // this function returns, even if the segment after it is damaged.
    let mut storing: Option<JoinHandle<Result<()>>> = None;
    let ended = loop {
        let Some(segment) = frames.segment().await else {
            break Ok(Pushed::Archived { ahead: segments - 1 });
        };
        let sealed = seal(archive, segment, &mut frames, &mut indexer, header, pushing.compression).await;
        if let Some(before) = storing.take() {
            stored(before).await?;
        }
        match sealed {
            Ok(sealed) => {
                let path = folder.join(segment.name.to_string());
                storing = Some(tokio::spawn(sealed.store(archive.clone(), path)));
            }
            Err(error) => break Err(error),
        }
        segments += 1;
    };
    if let Some(last) = storing {
        stored(last).await?;
    }
    ended
}

async fn stored(storing: JoinHandle<Result<()>>) -> Result<()> {
    storing.await.expect("storing does not panic, and nobody aborts it")
}

/// Whether a segment is archived with the bytes of this file.
async fn known(archive: &Archive, path: &Path, segment: SegmentName) -> Result<bool> {
    let object = Object::Segment(segment);
    let Some(notes) = archive.segment_notes(segment).await? else {
        return Ok(false);
    };
    if notes.source.is_some() && notes.source == state(path).await {
        return Ok(true);
    }
    let of_file = path.to_owned();
    let digest = tokio::task::spawn_blocking(move || digest(&of_file));
    let digest = digest
        .await
        .expect("reading a file does not panic, and nobody aborts it")?;
    match digest == notes.digest {
        true => Ok(true),
        false => Err(Error::Differs { object }),
    }
}

/// The file is mapped into memory, not read: the server hands over each segment again that was archived ahead, and
/// copying its bytes took longer than everything else.
fn digest(path: &Path) -> Result<[u8; 32]> {
    let mut digest = blake3::Hasher::new();
    digest.update_mmap(path).map_err(Error::file("read", path))?;
    Ok(*digest.finalize().as_bytes())
}

async fn seal(
    archive: &Archive,
    segment: Segment,
    frames: &mut Frames,
    indexer: &mut Indexer,
    header: &Header,
    compression: Compression,
) -> Result<Sealed> {
    let name = segment.name;
    let mut sealing = Sealing::begin(archive, Object::Segment(name), header.contents(name), compression).await?;
    sealing.sealer().source(segment.state);
    while let Some((raw, compressed)) = frames.next(name).await? {
        indexer.feed(&raw).map_err(Error::Wal)?;
        sealing.add_frame(&raw, compressed, indexer.take_frame()).await?;
        frames.give_back(raw);
    }
    Ok(Sealed {
        segment: name,
        sealing,
        noted: indexer.take_noted(),
        crossing: indexer.reader().pending().map(|pending| pending.lsn),
    })
}

/// A segment that was read and checked, and is not visible in the archive yet.
struct Sealed {
    segment: SegmentName,
    sealing: Sealing,
    noted: Noted,
    crossing: Option<Lsn>,
}

impl Sealed {
    async fn store(self, archive: Archive, path: PathBuf) -> Result<()> {
        match self.sealing.finish(self.noted, self.crossing).await?.0 {
            Created::New => Ok(()),
            // Another process has archived the segment meanwhile.
            Created::Existed => known(&archive, &path, self.segment).await.map(|_| ()),
        }
    }
}

/// Archives the last segment of a timeline that ended within it, up to the last record.
async fn partial(
    archive: &Archive,
    path: &Path,
    segment: SegmentName,
    header: &Header,
    compression: Compression,
) -> Result<Pushed> {
    let bytes = tokio::fs::read(path).await.map_err(Error::file("read", path))?;
    let mut indexer = index(archive, segment, header, &bytes).await?;
    let to = u32::try_from(indexer.checked().bytes_since(segment.start()))
        .unwrap_or(0)
        .min(segment.size.bytes());
    if to == 0 {
        return Ok(Pushed::Unneeded);
    }
    let piece = Piece { segment, from: 0, to };
    let mut sealing = Sealing::begin(archive, Object::Piece(piece), header.contents(segment), compression).await?;
    sealing.add_all(&bytes[..to as usize], &indexer.take_frame()).await?;
    match sealing.finish(indexer.take_noted(), None).await?.0 {
        Created::New => Ok(Pushed::Archived { ahead: 0 }),
        Created::Existed => Ok(Pushed::Known),
    }
}

/// An indexer that has read the bytes of a segment's file up to their last whole record.
async fn index(archive: &Archive, segment: SegmentName, header: &Header, bytes: &[u8]) -> Result<Indexer> {
    let history = archive.history(segment.timeline).await?;
    let mut indexer = archive.indexer(&history, segment.start(), header.version).await?;
    // PostgreSQL reuses segment files, so that old WAL follows the last record. The first thing that is not a valid
    // record marks the end.
    for page in bytes.chunks(synapse_wal_xlog::PAGE_BYTES as usize) {
        if indexer.feed(page).is_err() {
            break;
        }
    }
    Ok(indexer)
}

/// Archives a timeline history file. It is small, and never changes.
async fn history(store: Store, path: &Path) -> Result<Pushed> {
    let text = tokio::fs::read(path).await.map_err(Error::file("read", path))?;
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let archive = match Archive::open(store.clone()).await {
        // A promoted server archives its history file before any segment. Only a segment tells which cluster it belongs
        // to.
        Err(Error::NoArchive { .. }) => Archive::of(store, &beside(path).await?.identity()).await?,
        opened => opened?,
    };
    match WalFile::parse(name, archive.segment_size()) {
        Ok(WalFile::History(timeline)) => match archive.put(Object::History(timeline), text.into()).await? {
            Created::New => Ok(Pushed::Archived { ahead: 0 }),
            Created::Existed => Ok(Pushed::Known),
        },
        _ => Err(Error::no_wal_file(
            path,
            "expected eight hexadecimal digits before .history",
        )),
    }
}

/// The header of any segment in the same directory.
async fn beside(path: &Path) -> Result<Header> {
    let folder = path.parent().unwrap_or(Path::new("")).to_owned();
    let mut entries = tokio::fs::read_dir(&folder)
        .await
        .map_err(Error::file("list", &folder))?;
    while let Some(entry) = entries.next_entry().await.map_err(Error::file("list", &folder))? {
        let path: PathBuf = entry.path();
        if entry.file_name().len() == 24
            && let Ok(header) = Header::read(&path).await
        {
            return Ok(header);
        }
    }
    let reason = "there is no archive yet, and no segment beside it shows which cluster it belongs to";
    Err(Error::no_wal_file(path, reason))
}

impl Archive {
    /// Whether a later timeline branched off within this segment.
    async fn is_left_in(&self, segment: SegmentName) -> Result<bool> {
        let branches = self.branches(segment.timeline).await?;
        Ok(branches
            .iter()
            .any(|(_, left)| (segment.start()..segment.end()).contains(left)))
    }

    /// Stores a small object that never changes.
    pub(crate) async fn put(&self, object: Object, bytes: Bytes) -> Result<Created> {
        let created = self.store().create(&object.to_string(), bytes.clone()).await?;
        if created == Created::Existed && self.get(object).await?.is_some_and(|known| known != bytes) {
            return Err(Error::Differs { object });
        }
        Ok(created)
    }
}
