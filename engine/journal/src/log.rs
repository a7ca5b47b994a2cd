use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use synapse_engine_identity::Origin;
use synapse_wal_types::Lsn;

use crate::damage::Damage;
use crate::disk::{Disk, files, sync_dir};
use crate::encode::{EncodedBlock, decode_progress, encode_progress};
use crate::error::{Error, Result};
use crate::header::Kind;
use crate::open::open_writer;
use crate::reader::{Reader, Segments};
use crate::recover::{Cut, Damaged};
use crate::tail::Tail;
use crate::writer::{Appended, Writer};

/// A segment ends when it reaches this size, in bytes. Pruning frees space one segment at a time.
pub const SEGMENT_BYTES: u64 = 64 << 20;

/// The log of one origin: a directory of segments. Shared between threads; appending and syncing may overlap.
#[derive(Debug)]
pub struct Log {
    origin: Origin,
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    segments: Arc<Segments>,
    writer: Mutex<Writer>,
    cuts: Vec<Cut>,
    damaged: Vec<Damaged>,
    progress_lost: Option<Damaged>,
}

/// The kernel's last progress item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Its position.
    pub lsn: Lsn,
    /// Its content, which only the node interprets.
    pub payload: Vec<u8>,
}

impl Log {
    /// Opens the log of `origin` in `dir`, and creates the directory if it does not exist. A torn or unfinished end is
    /// cut off. Damage to single blocks does not keep the log from opening ([`Log::damaged`]), but readers stop before
    /// them. A segment ends at `segment_bytes`: [`SEGMENT_BYTES`], unless the journal's limit requires smaller ones.
    ///
    /// # Errors
    /// [`Error::Damaged`] for damage that no block from a peer can mend: a segment's header, the order of blocks, a
    /// missing segment.
    pub fn open(dir: &Path, origin: Origin, segment_bytes: u64) -> Result<Self> {
        Self::open_on(dir, origin, segment_bytes, files())
    }

    pub(crate) fn open_on(dir: &Path, origin: Origin, segment_bytes: u64, disk: Arc<dyn Disk>) -> Result<Self> {
        let opened = open_writer(dir, origin, segment_bytes, Arc::clone(&disk))?;
        Ok(Log {
            origin,
            dir: dir.to_owned(),
            disk,
            segments: Arc::clone(&opened.writer.segments),
            writer: Mutex::new(opened.writer),
            cuts: opened.cuts,
            damaged: opened.damaged,
            progress_lost: opened.progress_lost,
        })
    }

    /// The log's origin.
    #[must_use]
    pub const fn origin(&self) -> Origin {
        self.origin
    }

    /// The directory of its segments.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// What was cut off the end when the log was opened.
    #[must_use]
    pub fn cuts(&self) -> &[Cut] {
        &self.cuts
    }

    /// The damage found when the log was opened. Readers may find more. [`Log::damage`] tells how to mend it.
    #[must_use]
    pub fn damaged(&self) -> &[Damaged] {
        &self.damaged
    }

    /// Damage found after the last progress item when the log was opened. It may have been a later progress item, of
    /// which no copy exists.
    #[must_use]
    pub const fn progress_lost(&self) -> Option<&Damaged> {
        self.progress_lost.as_ref()
    }

    /// The first damage in the segment `path`, with the means to mend it. `None` when the segment is gone or has no
    /// damage in the part that readers may read.
    ///
    /// # Errors
    /// [`Error::Io`]; [`Error::Unfit`] when the extent of the damage is unknown until a later fsync; [`Error::Damaged`]
    /// when blocks are out of order, which cannot be mended.
    pub fn damage(&self, path: &Path) -> Result<Option<Damage>> {
        let (segment, next) = {
            let list = self.segments.lock();
            let Some(at) = list.iter().position(|segment| segment.path == path) else {
                return Ok(None);
            };
            (Arc::clone(&list[at]), list.get(at + 1).map(|next| next.after))
        };
        Damage::find(self.origin, segment, next)
    }

    /// Makes an empty log begin after `lsn`. Earlier transactions came another way, in a snapshot.
    ///
    /// # Errors
    /// [`Error::OutOfOrder`] when the log is not empty.
    pub fn begin_after(&self, lsn: Lsn) -> Result<()> {
        let mut writer = self.writer();
        if writer.current.is_some() {
            return Err(Error::OutOfOrder {
                end: writer.tail.end,
                last: lsn,
                what: "only an empty log can begin elsewhere",
            });
        }
        writer.tail = Tail::after(lsn);
        writer.rotate(lsn)?;
        writer.durable = lsn;
        Ok(())
    }

    /// Appends a block of transactions. It is not durable before [`Log::sync`]. If the block begins an unfinished
    /// transaction again, it replaces the parts that were appended so far.
    ///
    /// # Errors
    /// [`Error::WrongOrigin`], [`Error::OutOfOrder`] or [`Error::Io`]. The log is then unchanged, even if the disk
    /// is full.
    pub fn append(&self, block: &EncodedBlock) -> Result<Appended> {
        match block.header().kind {
            Kind::Transactions => self.writer().append(block),
            Kind::Progress | Kind::Mark | Kind::Blank => {
                Err(Error::invalid("only blocks of transactions come from outside"))
            }
        }
    }

    /// Appends the kernel's progress item for the position `lsn`. It is not durable before [`Log::sync`].
    ///
    /// # Errors
    /// [`Error::OutOfOrder`] between the parts of a transaction, [`Error::TooLarge`], [`Error::Io`].
    pub fn append_progress(&self, lsn: Lsn, payload: &[u8]) -> Result<()> {
        let block = encode_progress(self.origin, lsn, payload)?;
        self.writer().append(&block).map(|_| ())
    }

    /// The last progress item, including one appended before the log was opened.
    ///
    /// # Errors
    /// [`Error::Malformed`] when it does not decompress. Its checksum matched, so the program wrote it wrongly.
    pub fn last_progress(&self) -> Result<Option<Progress>> {
        let block = self.writer().progress.clone();
        block
            .map(|block| {
                Ok(Progress {
                    lsn: block.header().last,
                    payload: decode_progress(&block)?,
                })
            })
            .transpose()
    }

    /// Waits until everything appended before the call is on the disk. Appending goes on meanwhile. Returns the last
    /// transaction that is durable.
    ///
    /// # Errors
    /// [`Error::Io`]. After it, every call returns [`Error::Unsynced`] until the log is opened again.
    pub fn sync(&self) -> Result<Lsn> {
        let mut writer = self.writer();
        writer.check_usable()?;
        let due = writer.current.clone().filter(|_| writer.offset > writer.clean);
        let Some(segment) = due else {
            return Ok(writer.durable);
        };
        let (offset, end, generation) = (writer.offset, writer.tail.end, writer.generation);
        drop(writer);
        let done = self.disk.sync(&segment.file);
        writer = self.writer();
        if let Err(source) = done {
            writer.failed = Some(segment.path.clone());
            return Err(Error::io("sync", &segment.path)(source));
        }
        writer.synced(offset, end, generation);
        Ok(writer.durable)
    }

    /// As [`Log::sync`], for a log that is synced after each small block. The file grows in steps, so that the next calls need not
    /// write its length too. That takes a third off their time.
    ///
    /// # Errors
    /// As [`Log::sync`].
    pub fn sync_often(&self) -> Result<Lsn> {
        self.writer().pad();
        self.sync()
    }

    /// The last transaction that was appended completely; [`Lsn::ZERO`] for an empty log.
    #[must_use]
    pub fn end(&self) -> Lsn {
        self.writer().tail.end
    }

    /// The last transaction that is known to be on the disk.
    #[must_use]
    pub fn durable(&self) -> Lsn {
        self.writer().durable
    }

    /// Where the log begins. It can be read after this position or a later one.
    #[must_use]
    pub fn begin(&self) -> Lsn {
        self.segments.lock().first().map_or(Lsn::ZERO, |segment| segment.after)
    }

    /// Size of the log on disk, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let writer = self.writer();
        let list = self.segments.lock();
        let sealed = list
            .iter()
            .filter(|segment| segment.sealed())
            .map(|segment| segment.visible());
        sealed.sum::<u64>() + writer.current.as_ref().map_or(0, |_| writer.offset)
    }

    /// The bytes of the segments that hold nothing after `lsn`, but for the last one.
    #[must_use]
    pub fn bytes_below(&self, lsn: Lsn) -> u64 {
        let list = self.segments.lock();
        let spent = list.windows(2).take_while(|pair| pair[1].after <= lsn);
        spent.map(|pair| pair[0].visible()).sum()
    }

    /// A reader of everything after `lsn`. It also returns what is appended later.
    ///
    /// # Errors
    /// [`Error::Pruned`].
    pub fn read_after(&self, lsn: Lsn) -> Result<Reader> {
        Reader::after(&self.segments, lsn)
    }

    /// A reader of the block that holds the transaction at `lsn`, or of all its parts. If the log does not hold the
    /// transaction, the reader yields at most one block, without it.
    ///
    /// # Errors
    /// [`Error::Pruned`].
    pub fn read_transaction(&self, lsn: Lsn) -> Result<Reader> {
        Reader::of_transaction(&self.segments, lsn)
    }

    /// Cuts off the parts of a transaction whose last part did not arrive. The transaction will be sent again.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn drop_unfinished(&self) -> Result<()> {
        self.writer().drop_unfinished()
    }

    /// Removes the segments that hold nothing after `lsn`. If the current segment is full and holds nothing after `lsn`
    /// either, a new one replaces it first, because there may never be another write that would end it. Returns the
    /// number of bytes freed.
    ///
    /// # Errors
    /// [`Error::Io`]. The segments before the one that could not be removed are gone.
    pub fn prune_below(&self, lsn: Lsn) -> Result<u64> {
        let rotated = self.writer().rotate_if_spent(lsn);
        match rotated {
            // Removing the older segments makes room for the new one, which the next call begins.
            Err(error) if error.is_disk_full() => {}
            rotated => rotated?,
        }
        let mut freed = 0;
        loop {
            let mut list = self.segments.lock();
            if list.get(1).is_none_or(|next| next.after > lsn) {
                break;
            }
            // The oldest segment goes first, so that a crash leaves no gap.
            let oldest = list.remove(0);
            if let Err(source) = std::fs::remove_file(&oldest.path) {
                let path = oldest.path.clone();
                list.insert(0, oldest);
                return Err(Error::io("remove", path)(source));
            }
            freed += oldest.visible();
        }
        if freed > 0 {
            sync_dir(&self.dir)?;
        }
        Ok(freed)
    }

    fn writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.lock().expect("nothing panics while it holds the writer")
    }
}

#[cfg(test)]
pub(crate) mod tests;
