//! The free space of the journal's disk.
//!
//! *Law: transactions never take the last [`RESERVE_BYTES`].* Room comes from pruning, and pruning needs a progress item
//! and a new segment first. The node's other files are on this disk too.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use crate::error::{Error, Result};

/// What transactions leave free.
pub const RESERVE_BYTES: u64 = 16 << 20;
/// With less than this the disk counts as full, and a node journals none of its own transactions. What is left above the
/// reserve takes those of peers, without which nothing becomes stable.
pub const FREE_BYTES_MIN: u64 = 64 << 20;
/// For how long the file system's answer is used. Over a network the question is too slow to ask for each block.
const FRESH: Duration = Duration::from_millis(100);

/// What is free on the disk of a journal.
#[derive(Debug)]
pub struct Space {
    dir: PathBuf,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    asked: Option<Instant>,
    /// The last answer, less what was taken since.
    free: u64,
    spooled: u64,
}

impl Space {
    pub(crate) fn of(dir: &Path) -> Self {
        Space {
            dir: dir.to_owned(),
            known: Mutex::default(),
        }
    }

    /// The bytes that are free.
    #[must_use]
    pub fn free_bytes(&self) -> u64 {
        self.known().free
    }

    /// Whether less than [`FREE_BYTES_MIN`] is free. Spools count as free: else a large transaction would make the disk
    /// full each time that it is read, and empty again.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let known = self.known();
        known.free.saturating_add(known.spooled) < FREE_BYTES_MIN
    }

    /// Asks whether `bytes` of transactions may be written, and counts them as written.
    ///
    /// # Errors
    /// One that [`Error::is_disk_full`], if they would take from the reserve.
    pub fn take(&self, bytes: u64) -> Result<()> {
        self.take_of(&mut self.known(), bytes)
    }

    /// As [`Self::take`], for a spool.
    pub(crate) fn lend(&self, bytes: u64) -> Result<()> {
        let mut known = self.known();
        self.take_of(&mut known, bytes)?;
        known.spooled += bytes;
        Ok(())
    }

    /// A spool that was lent `bytes` is gone.
    pub(crate) fn give_back(&self, bytes: u64) {
        let mut known = self.known();
        known.spooled -= bytes;
        known.asked = None;
    }

    fn take_of(&self, known: &mut Known, bytes: u64) -> Result<()> {
        let left = known.free.checked_sub(bytes).filter(|left| *left >= RESERVE_BYTES);
        known.free = left.ok_or_else(|| Error::io("write to", &self.dir)(io::ErrorKind::StorageFull.into()))?;
        Ok(())
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        let mut known = self.known.lock().expect("nothing panics while it holds the free space");
        if known.asked.is_none_or(|asked| asked.elapsed() >= FRESH) {
            // If the file system does not tell its size, a write finds out whether there is room.
            let told = rustix::fs::statvfs(&self.dir).ok().filter(|disk| disk.f_blocks > 0);
            known.free = told.map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
            known.asked = Some(Instant::now());
        }
        known
    }
}

/// Whether the disk or the user's quota had no room.
#[must_use]
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
