//! The handle, and the thread that writes.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::sync::oneshot;

use crate::chain::{Chain, Limits};
use crate::rate::Rate;
use crate::{Act, Error, Head};

/// 256 MB hold about 600,000 entries.
const LIMITS: Limits = Limits {
    file_bytes: 16 << 20,
    files: 16,
};
/// Acts that wait for the disk.
const QUEUE_MAX: usize = 1024;
/// Refusals of one kind in a minute. Further ones are counted.
const REFUSALS_MAX: u32 = 20;
/// How soon the count of what was left out is written, and a disk that has failed is tried again.
const COUNT_INTERVAL: Duration = Duration::from_secs(10);
/// A disk that takes longer counts as failed.
const DISK_TIMEOUT: Duration = Duration::from_secs(20);

type Job = (Option<Act>, Option<oneshot::Sender<Result<(), Error>>>);

/// A node's audit log. It touches no file before its first entry.
#[derive(Clone, Debug)]
pub struct Audit {
    jobs: SyncSender<Job>,
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    directory: PathBuf,
    node: String,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    head: Head,
    failure: Option<Error>,
    rate: Rate,
    /// Refusals beyond their rate, since the last count was written.
    refusals: u64,
    /// The same for notes that the disk has not taken.
    lost: u64,
}

impl Audit {
    /// The log in a node's data directory. One process may write it at a time.
    ///
    /// # Panics
    /// If no thread can be started.
    #[must_use]
    pub fn of(data_dir: &Path, node: &str) -> Audit {
        Audit::with(data_dir, node, LIMITS)
    }

    pub(crate) fn with(data_dir: &Path, node: &str, limits: Limits) -> Audit {
        let (jobs, queue) = sync_channel(QUEUE_MAX);
        let inner = Arc::new(Inner {
            directory: data_dir.join("audit"),
            node: node.to_owned(),
            state: Mutex::new(State {
                head: Head::default(),
                failure: None,
                rate: Rate::new(Instant::now()),
                refusals: 0,
                lost: 0,
            }),
        });
        let (writer, thread) = (Arc::clone(&inner), std::thread::Builder::new().name("audit".to_owned()));
        let started = thread.spawn(move || writer.run(&queue, limits));
        started.expect("a process that starts can have a thread");
        Audit { jobs, inner }
    }

    /// Returns when the act is durable.
    ///
    /// # Errors
    /// If it is not. The act must then be refused.
    pub async fn record(&self, act: Act) -> Result<(), Error> {
        self.submit(Some(act.bounded())).await
    }

    /// Returns when all earlier notes, and the counts of those that were left out, are durable.
    ///
    /// # Errors
    /// If they are not.
    pub async fn flush(&self) -> Result<(), Error> {
        self.submit(None).await
    }

    async fn submit(&self, act: Option<Act>) -> Result<(), Error> {
        let (done, result) = oneshot::channel();
        let stalls = || Error::new(self.directory(), "its disk does not answer");
        self.jobs.try_send((act, Some(done))).map_err(|_| stalls())?;
        match tokio::time::timeout(DISK_TIMEOUT, result).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) | Err(_) => Err(stalls()),
        }
    }

    /// Never waits. What cannot be written is counted.
    pub fn note(&self, act: Act) {
        if self.jobs.try_send((Some(act.bounded()), None)).is_err() {
            self.inner.state().lost += 1;
        }
    }

    /// The same for what anybody can cause. Beyond a rate it is only counted.
    pub fn note_refusal(&self, act: Act) {
        match self.admits(&act.what, REFUSALS_MAX) {
            true => self.note(act),
            false => self.inner.state().refusals += 1,
        }
    }

    /// Whether `key` has asked at most `limit` times in this minute. Strangers must not choose it.
    #[must_use]
    pub fn admits(&self, key: &str, limit: u32) -> bool {
        self.inner.state().rate.admits(key, limit, Instant::now())
    }

    /// The last entry that this process has written.
    #[must_use]
    pub fn head(&self) -> Head {
        self.inner.state().head.clone()
    }

    /// Why the last write has failed, if it has.
    #[must_use]
    pub fn failure(&self) -> Option<Error> {
        self.inner.state().failure.clone()
    }

    /// Where its files are.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.inner.directory
    }

    /// Whose log it is.
    #[must_use]
    pub fn node(&self) -> &str {
        &self.inner.node
    }
}

impl Inner {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panics")
    }

    /// One fsync serves all acts that have come meanwhile.
    fn run(&self, queue: &Receiver<Job>, limits: Limits) {
        let mut chain = None;
        loop {
            let first = match queue.recv_timeout(COUNT_INTERVAL) {
                Ok(job) => job,
                Err(RecvTimeoutError::Timeout) => (None, None),
                Err(RecvTimeoutError::Disconnected) => return,
            };
            let jobs = Vec::from_iter([first].into_iter().chain(queue.try_iter().take(QUEUE_MAX)));
            let (refusals, lost) = {
                let mut state = self.state();
                (std::mem::take(&mut state.refusals), std::mem::take(&mut state.lost))
            };
            let count = Act::of_cluster("audit.omitted", json!({ "refusals": refusals, "lost": lost }));
            let count = (refusals + lost > 0).then_some(count);
            let acts = Vec::from_iter(count.into_iter().chain(jobs.iter().filter_map(|job| job.0.clone())));
            let written = match acts.is_empty() {
                true => Ok(()),
                false => self.append(&mut chain, limits, &acts),
            };
            if let Err(error) = &written {
                let mut state = self.state();
                state.refusals += refusals;
                state.lost += lost + jobs.iter().filter(|job| matches!(job, (Some(_), None))).count() as u64;
                if state.failure.replace(error.clone()).is_none() {
                    tracing::error!(%error, "operators' commands are refused");
                }
            }
            for done in jobs.into_iter().filter_map(|job| job.1) {
                // Its asker may have given up.
                drop(done.send(written.clone()));
            }
        }
    }

    fn append(&self, chain: &mut Option<Chain>, limits: Limits, acts: &[Act]) -> Result<(), Error> {
        let failed = |error| Error::new(&self.directory, error);
        let chain = match chain {
            Some(chain) => chain,
            None => chain.insert(Chain::open(&self.directory, &self.node, limits).map_err(failed)?),
        };
        chain.append(acts).map_err(failed)?;
        let mut state = self.state();
        (state.head, state.failure) = (chain.head.clone(), None);
        Ok(())
    }
}
