use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use synapse_wal_retry::{Schedule, poll};
use synapse_wal_xlog::{SegmentName, WalFile};
use tokio::time::Instant;

use super::{Fetched, fetch};
use crate::{Archive, Error, Result};

/// How many segments are fetched ahead at most: enough that replay does not wait, few enough for any disk.
pub const WINDOW: usize = 16;
/// How long the process waits for the server to take a segment before it gives up.
const TAKE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the process looks whether a segment was taken, and a waiting `restore_command` whether its segment has
/// come.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Segments that are fetched before a recovering server asks for them. They lie in a directory in its `pg_wal`. One
/// process fills the directory, and the next calls of `restore_command` only rename files out of it.
#[derive(Clone, Debug)]
pub struct Ahead {
    directory: PathBuf,
}

impl Ahead {
    /// The directory beside `to`, the file that a server asks for.
    #[must_use]
    pub fn beside(to: &Path) -> Ahead {
        Ahead {
            directory: to.with_file_name("synapse-ahead"),
        }
    }

    /// Uses this directory.
    #[must_use]
    pub fn at(directory: PathBuf) -> Ahead {
        Ahead { directory }
    }

    /// The directory with the fetched segments.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Moves a file to `to` if it has been fetched ahead. Waits for it if it is being fetched.
    ///
    /// # Errors
    /// [`Error::File`] when the fetched file cannot be renamed.
    pub fn take(&self, name: &str, to: &Path) -> Result<Fetched> {
        let (ready, unfinished) = (
            self.directory.join(name),
            self.directory.join(name).with_extension("unfinished"),
        );
        loop {
            match fs::rename(&ready, to) {
                Ok(()) => return Ok(Fetched::Found),
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(Error::file("rename", ready)(error));
                }
                Err(_) if unfinished.exists() && self.is_filled() => pause(),
                // The file may have come after the attempt to rename it.
                Err(_) if ready.exists() => {}
                Err(_) => return Ok(Fetched::Missing),
            }
        }
    }

    /// Whether a process is filling the directory.
    #[must_use]
    pub fn is_filled(&self) -> bool {
        let lock = fs::File::open(self.directory.join("lock"));
        lock.is_ok_and(|lock| flock(&lock, FlockOperation::NonBlockingLockShared).is_err())
    }

    /// Fetches the segments that follow `after`, until the archive has no more, or until the server takes none for too
    /// long. Returns at once when another process does so already.
    ///
    /// # Errors
    /// As [`fetch`]. Segments that were fetched before stay.
    pub async fn fill(&self, archive: &Archive, after: &str) -> Result<()> {
        fs::create_dir_all(&self.directory).map_err(Error::file("create", &self.directory))?;
        let path = self.directory.join("lock");
        let lock = fs::File::create(&path).map_err(Error::file("create", &path))?;
        if flock(&lock, FlockOperation::NonBlockingLockExclusive).is_err() {
            return Ok(());
        }
        let Ok(WalFile::Segment(mut segment)) = WalFile::parse(after, archive.segment_size()) else {
            return Ok(());
        };
        self.clear(&segment)?;
        let mut taken = Instant::now();
        loop {
            segment = segment.next();
            // Only whole segments are fetched ahead: of a segment that still grows the server needs the latest state.
            if archive.segment_notes(segment).await?.is_none() {
                break;
            }
            let before = self.ready(&segment)?;
            self.wait_for_fewer(WINDOW, &segment, taken).await?;
            if self.ready(&segment)? < before {
                taken = Instant::now();
            }
            if taken.elapsed() >= TAKE_TIMEOUT {
                break;
            }
            let name = segment.to_string();
            let _: Fetched = fetch(archive, &name, &self.directory.join(&name)).await?;
        }
        // Waits until the server has taken the last segments, or has taken none for too long.
        self.wait_for_fewer(1, &segment, taken).await?;
        fs::remove_dir_all(&self.directory).map_err(Error::file("remove", &self.directory))
    }

    /// Waits until fewer than `count` segments are ready, or the server has taken none for too long since `taken`.
    async fn wait_for_fewer(&self, count: usize, like: &SegmentName, taken: Instant) -> Result<()> {
        let schedule = Schedule::every(POLL_INTERVAL).within(TAKE_TIMEOUT.saturating_sub(taken.elapsed()));
        let are_fewer = || async { self.ready(like).map(|ready| ready < count) };
        poll("the server to take a segment", schedule, are_fewer).await?;
        Ok(())
    }

    /// How many fetched segments wait for the server.
    fn ready(&self, like: &SegmentName) -> Result<usize> {
        let entries = fs::read_dir(&self.directory).map_err(Error::file("list", &self.directory))?;
        let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        Ok(names.filter(|name| WalFile::parse(name, like.size).is_ok()).count())
    }

    /// Removes the files that an earlier recovery left.
    fn clear(&self, like: &SegmentName) -> Result<()> {
        let entries = fs::read_dir(&self.directory).map_err(Error::file("list", &self.directory))?;
        for entry in entries.flatten() {
            let name = entry.file_name();
            if name
                .to_str()
                .is_some_and(|name| WalFile::parse(name, like.size).is_ok() || name.ends_with(".unfinished"))
            {
                fs::remove_file(entry.path()).map_err(Error::file("remove", entry.path()))?;
            }
        }
        Ok(())
    }
}

/// Sleeps while another process works. It blocks the thread: `restore_command` has nothing else to do.
#[expect(clippy::disallowed_methods, reason = "a file of another process cannot be awaited")]
fn pause() {
    std::thread::sleep(POLL_INTERVAL);
}
