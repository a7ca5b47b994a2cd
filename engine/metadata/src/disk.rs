//! The log on the disk, kept in sled.
//!
//! sled 0.34 needs guarding. Its `flush` does not reach the disk itself, it can deadlock, and values of more than a few
//! kilobytes make its files grow without bounds. So one thread owns the database and writes one batch at a time; a batch
//! is durable after `fdatasync` on the database's file; values are cut into small parts; and files that have grown far
//! beyond what they hold are written anew. The database is read only when it is opened.

mod files;
mod item;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use files::Files;
pub(crate) use item::Item;
use synapse_wal_retry::{Failures, Schedule, retry};
use tokio::sync::mpsc::{Receiver, Sender, channel};

/// How many batches may wait.
const WAITING_MAX: usize = 64;
/// A write that takes longer than this is not coming back: sled has deadlocked, or the disk hangs.
const STUCK: Duration = Duration::from_secs(10);

/// How long closed files may stay locked, and the pause between two attempts to open them.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// A change of what is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// This value replaces the one before.
    Set(Item, Vec<u8>),
    /// The log ends before this entry.
    Truncate(u64),
    /// The log begins after this entry.
    Purge(u64),
}

/// All that was stored when the database was opened.
pub(crate) type Stored = BTreeMap<Item, Vec<u8>>;

/// What is called once a batch is durable, or has failed.
type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The database and the thread that owns it.
#[derive(Debug)]
pub(crate) struct Disk {
    jobs: Sender<Job>,
    /// Since when the thread has been writing. `None` while it waits for work.
    writing_since: Arc<Mutex<Option<Instant>>>,
}

struct Job {
    changes: Vec<Change>,
    /// `None` if nobody waits: then the batch becomes durable with a later one.
    done: Option<Done>,
    /// Told when the files are closed. Nothing is written after that.
    closed: Option<tokio::sync::oneshot::Sender<()>>,
}

impl Disk {
    /// Opens the database in `dir`, and reads it. sled unlocks its files some time after they were closed, so an attempt
    /// that fails is repeated for a while.
    pub(crate) async fn open(dir: &Path) -> io::Result<(Disk, Stored)> {
        let failures = Failures::to("open the metadata log").if_lasting();
        let schedule = Schedule::every(RETRY_DELAY).within(UNLOCK_TIMEOUT);
        let is_locked = |error: &io::Error| error.to_string().contains("lock");
        retry(failures, schedule, is_locked, || async { Disk::try_open(dir) }).await
    }

    fn try_open(dir: &Path) -> io::Result<(Disk, Stored)> {
        let (files, stored) = Files::open(dir)?;
        let (jobs, coming) = channel(WAITING_MAX);
        let writing_since = Arc::new(Mutex::new(None));
        let writing = Arc::clone(&writing_since);
        std::thread::Builder::new()
            .name("metadata-log".to_owned())
            .spawn(move || write(files, coming, &writing))?;
        Ok((Disk { jobs, writing_since }, stored))
    }

    /// Writes a batch. All of it is stored, or nothing. `done` is called once it is durable.
    pub(crate) async fn write(&self, changes: Vec<Change>, done: Option<Done>) -> io::Result<()> {
        let job = Job {
            changes,
            done,
            closed: None,
        };
        self.jobs
            .send(job)
            .await
            .map_err(|_| io::Error::other("the metadata log cannot be written any more; hint: restart the daemon"))
    }

    /// Writes a batch, and waits until it is durable.
    pub(crate) async fn persist(&self, changes: Vec<Change>) -> io::Result<()> {
        let (sender, done) = tokio::sync::oneshot::channel();
        // The receiver is gone if its future was dropped. Then nobody wants to know.
        let report = move |result| drop(sender.send(result));
        self.write(changes, Some(Box::new(report))).await?;
        done.await
            .unwrap_or_else(|_| Err(io::Error::other("the thread that writes the metadata log has ended")))
    }

    /// Closes the files. They may be opened again, also while this value lives.
    pub(crate) async fn close(&self) {
        let (sender, closed) = tokio::sync::oneshot::channel();
        let job = Job {
            changes: Vec::new(),
            done: None,
            closed: Some(sender),
        };
        // If the thread has ended before, the files are closed already.
        if self.jobs.send(job).await.is_ok() {
            let _ = closed.await;
        }
    }

    /// Whether a write has not returned for a long time. Only another process can open the database then.
    pub(crate) fn is_stuck(&self) -> bool {
        let since = self
            .writing_since
            .lock()
            .expect("no code panics while it holds this lock");
        since.is_some_and(|since| since.elapsed() > STUCK)
    }
}

/// Writes batches until the [`Disk`] is dropped. Batches that wait are written together.
fn write(mut files: Files, mut coming: Receiver<Job>, writing_since: &Mutex<Option<Instant>>) {
    let note = |since| *writing_since.lock().expect("no code panics while it holds this lock") = since;
    while let Some(first) = coming.blocking_recv() {
        note(Some(Instant::now()));
        let mut jobs = vec![first];
        jobs.extend(std::iter::from_fn(|| coming.try_recv().ok()).take(WAITING_MAX));
        let closed = jobs.iter_mut().find_map(|job| job.closed.take());
        let durable = jobs.iter().any(|job| job.done.is_some());
        let changes = || jobs.iter().flat_map(|job| &job.changes);
        let purged = changes().any(|change| matches!(change, Change::Purge(_)));
        let written = files.write(changes(), durable);
        for done in jobs.into_iter().filter_map(|job| job.done) {
            done(written.as_ref().copied().map_err(copy));
        }
        if written.is_err() {
            // What is stored now is not known, so nothing more may be written on top of it.
            return;
        }
        if purged && let Err(error) = files.rewrite_if_large() {
            tracing::error!(%error, "cannot write the metadata log anew; hint: restart the daemon");
            return;
        }
        note(None);
        if let Some(closed) = closed {
            drop(files);
            // The caller may have given up.
            let _ = closed.send(());
            return;
        }
    }
}

fn copy(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), error.to_string())
}

#[cfg(test)]
mod tests;
