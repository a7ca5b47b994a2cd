use bytes::Bytes;
use synapse_backup_archive::Archive;
use synapse_backup_catalog::{Compressed, DamagedPage, Extent, File, Manifest, Object, Pack, PackedFrame};
use synapse_backup_store::{Created, Writer};

use crate::frame::Packed;
use crate::frames::Frames;
use crate::plan::Planned;
use crate::reading::Done;
use crate::session::Session;
use crate::{Error, Progress};

/// The unfinished manifest is written again each time the stored bytes have grown by this part (one in so many). So an
/// interruption costs at most that part, or one pack, and writing the manifests costs next to nothing.
const NOTED_ONE_IN: u64 = 16;

/// Puts frames into packs, and keeps track of which files are complete.
pub(crate) struct Packing<'a> {
    archive: &'a Archive,
    session: &'a Session,
    progress: &'a (dyn Fn(Progress) + Send + Sync),
    pack_bytes: u64,
    /// The manifest without its files, which are added each time it is written.
    draft: Manifest,
    frames: Frames,
    files: Vec<Copied>,
    damaged: Vec<DamagedPage>,
    open: Option<(Writer, u32)>,
    /// The number of packs that were begun.
    packs: u32,
    /// Bytes in the open pack.
    offset: u64,
    totals: Totals,
    /// Bytes that were stored when the unfinished manifest was last written.
    noted: u64,
}

/// How many bytes are to be read, have been read, and were stored.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) total: u64,
    pub(crate) read: u64,
    pub(crate) stored: u64,
}

/// A file, and how much of it is still missing.
#[derive(Debug)]
struct Copied {
    file: File,
    /// Bytes that are still to come.
    left: u64,
    is_gone: bool,
}

impl<'a> Packing<'a> {
    /// Begins with the extents that are taken over from earlier backups, and removes them from the plan.
    pub(crate) fn new(
        archive: &'a Archive,
        session: &'a Session,
        progress: &'a (dyn Fn(Progress) + Send + Sync),
        pack_bytes: u64,
        draft: Manifest,
        frames: Frames,
        planned: &mut [Planned],
    ) -> Packing<'a> {
        let files: Vec<Copied> = planned
            .iter_mut()
            .map(|planned| Copied {
                file: File {
                    path: planned.path.clone(),
                    bytes: planned.bytes,
                    extents: std::mem::take(&mut planned.kept),
                },
                left: planned.left(),
                is_gone: false,
            })
            .collect();
        let total = files.iter().map(|copied| copied.left).sum();
        Packing {
            archive,
            session,
            progress,
            pack_bytes,
            draft,
            frames,
            files,
            damaged: Vec::new(),
            open: None,
            packs: 0,
            offset: 0,
            totals: Totals {
                total,
                ..Totals::default()
            },
            noted: 0,
        }
    }

    /// Takes a batch that was read.
    pub(crate) async fn add(&mut self, done: Done) -> Result<(), Error> {
        if let Some(packed) = done.packed {
            self.write(packed).await?;
        }
        for read in done.reads {
            self.files[read.file as usize].left -= u64::from(read.bytes);
            self.totals.read += u64::from(read.bytes);
        }
        for (file, bytes) in done.lengths {
            self.files[file as usize].file.bytes = bytes;
        }
        for file in done.gone {
            self.files[file as usize].is_gone = true;
        }
        self.damaged.extend(done.damaged);
        let Totals { total, read, stored } = self.totals;
        (self.progress)(Progress::Copy { total, read, stored });
        if self.offset >= self.pack_bytes {
            self.close().await?;
            if self.totals.stored - self.noted >= self.noted / NOTED_ONE_IN {
                self.note().await?;
            }
        }
        Ok(())
    }

    async fn write(&mut self, packed: Packed) -> Result<(), Error> {
        let pack = |number| Pack {
            backup: self.draft.id,
            number,
        };
        let (writer, index) = match &mut self.open {
            Some(open) => open,
            None => {
                self.packs += 1;
                let pack = pack(self.packs);
                let path = pack.object().to_string();
                let writer = self.archive.store().writer(&path).await?;
                self.open.insert((writer, self.frames.pack(pack)))
            }
        };
        let Compressed { stored, crc, bytes } = packed.frame;
        let length = stored.len();
        let frame = self.frames.push(PackedFrame {
            pack: *index,
            offset: self.offset,
            stored: u32::try_from(length).expect("a frame is small"),
            bytes,
            crc,
        });
        writer.write(Bytes::from(stored)).await?;
        self.offset += length as u64;
        self.totals.stored += length as u64;
        for (file, extent) in packed.extents {
            self.files[file as usize].file.extents.push(Extent { frame, ..extent });
        }
        Ok(())
    }

    /// Closes the open pack. From then on it is durable.
    async fn close(&mut self) -> Result<(), Error> {
        self.offset = 0;
        if let Some((writer, index)) = self.open.take()
            && writer.finish().await? == Created::Existed
        {
            let object = self.frames.packs()[index as usize].object();
            return Err(Error::Taken { object });
        }
        Ok(())
    }

    /// Stores a manifest of what is complete, so that the next backup can go on with it. Every frame so far lies in a
    /// closed pack.
    async fn note(&mut self) -> Result<(), Error> {
        self.noted = self.totals.stored;
        let mut unfinished = self.manifest();
        unfinished.stop = self.session.position().await?;
        let path = Object::Unfinished(self.draft.id).to_string();
        Ok(self.archive.store().replace(&path, unfinished.encode().into()).await?)
    }

    /// The manifest with the files that are complete.
    fn manifest(&self) -> Manifest {
        let complete = self.files.iter().filter(|copied| copied.left == 0 && !copied.is_gone);
        let mut files: Vec<File> = complete.map(|copied| copied.file.clone()).collect();
        for file in &mut files {
            file.extents.sort_unstable_by_key(|extent| extent.at);
        }
        files.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        let (packs, frames) = self.frames.named_by(&mut files);
        let is_there = |page: &DamagedPage| files.binary_search_by(|file| file.path.cmp(&page.path)).is_ok();
        let mut damaged: Vec<DamagedPage> = self.damaged.iter().filter(|page| is_there(page)).cloned().collect();
        damaged.sort_unstable_by(|a, b| (&a.path, a.page).cmp(&(&b.path, b.page)));
        Manifest {
            files,
            packs,
            frames,
            damaged,
            ..self.draft.clone()
        }
    }

    /// Closes the last pack. Returns the whole manifest, to which the caller adds how the backup ended.
    pub(crate) async fn finish(mut self) -> Result<(Manifest, Totals), Error> {
        self.close().await?;
        debug_assert!(self.files.iter().all(|copied| copied.left == 0), "every batch has come");
        Ok((self.manifest(), self.totals))
    }
}
