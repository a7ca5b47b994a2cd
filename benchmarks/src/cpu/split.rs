//! The exact processor time of one node, by the part that has spent it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;

use super::{duration, on_processor, read};

/// A part of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    /// All processes of the server but its WAL senders.
    Backends,
    /// The server's WAL senders. Those of physical standbys count too, although they decode nothing.
    Decoding,
    /// The daemon's threads that serve clients.
    Endpoint,
    /// The daemon's other threads.
    Daemon,
}

/// What the parts of a node have spent between two readings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Split(BTreeMap<Part, Duration>);

/// A server, and its daemon if it has one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Processes {
    postmaster: i32,
    daemon: Option<i32>,
}

/// What a node had spent at one moment.
#[derive(Debug)]
pub(crate) struct Reading {
    /// Each process of the server and each thread of the daemon, by its directory in `/proc`.
    tasks: BTreeMap<PathBuf, (Part, Duration)>,
    /// All time of the server's processes that have ended. Only this is rounded to ticks.
    ended: Duration,
}

impl Processes {
    pub(crate) fn find(data_dir: &Path, daemon: Option<i32>) -> anyhow::Result<Processes> {
        let path = data_dir.join("postmaster.pid");
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let postmaster = text.lines().next().and_then(|line| line.parse().ok());
        let postmaster = postmaster.with_context(|| format!("{} names no process", path.display()))?;
        Ok(Processes { postmaster, daemon })
    }

    /// Opens only this node's files of `/proc`, so that it is quick enough to be called under load.
    pub(crate) fn read(self) -> anyhow::Result<Reading> {
        let postmaster = self.postmaster.to_string();
        let path = format!("/proc/{postmaster}/task/{postmaster}/children");
        let children = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
        let ticks = read(&postmaster).with_context(|| format!("process {postmaster} has ended"))?;
        let processes = children.split_whitespace().chain([postmaster.as_str()]);
        let processes = processes.map(|pid| Path::new("/proc").join(pid));
        let mut tasks = BTreeMap::from_iter(processes.filter_map(|path| task(path, "cmdline", Part::of_process)));
        anyhow::ensure!(
            !tasks.is_empty(),
            "the kernel shows no schedstat of process {postmaster}"
        );
        if let Some(pid) = self.daemon {
            let threads = fs::read_dir(format!("/proc/{pid}/task"));
            let threads = threads.with_context(|| format!("process {pid} has ended"))?.flatten();
            tasks.extend(threads.filter_map(|thread| task(thread.path(), "comm", Part::of_thread)));
        }
        let ended = duration(ticks.children);
        Ok(Reading { tasks, ended })
    }
}

impl Reading {
    /// A process that has ended in between counts with the backends. A thread that has ended does not count.
    pub(crate) fn since(&self, before: &Reading) -> Split {
        let mut split = Split::default();
        for (path, (part, time)) in &self.tasks {
            let earlier = before.tasks.get(path).map(|(_, time)| *time);
            split.add(*part, time.saturating_sub(earlier.unwrap_or_default()));
        }
        // The postmaster's sum has the whole life of such a process, also what lies before the first reading.
        let gone = before.tasks.iter().filter(|(path, _)| !self.tasks.contains_key(*path));
        let earlier = gone.filter_map(|(_, (part, time))| part.is_of_server().then_some(*time));
        let ended = self.ended.saturating_sub(before.ended + earlier.sum::<Duration>());
        split.add(Part::Backends, ended);
        split
    }
}

impl Split {
    pub(crate) fn of(&self, part: Part) -> Duration {
        self.0.get(&part).copied().unwrap_or_default()
    }

    pub(crate) fn total(&self) -> Duration {
        self.0.values().sum()
    }

    pub(crate) fn add(&mut self, part: Part, time: Duration) {
        *self.0.entry(part).or_default() += time;
    }
}

impl Part {
    pub(crate) const ALL: [Part; 4] = [Part::Backends, Part::Decoding, Part::Endpoint, Part::Daemon];

    /// By the title that PostgreSQL gives the process (`ps_status.c`).
    fn of_process(title: &str) -> Part {
        if title.starts_with("postgres: walsender ") {
            Part::Decoding
        } else {
            Part::Backends
        }
    }

    /// By the thread's name. Only the endpoint uses `io_uring`, so the kernel's workers for it are the endpoint's.
    fn of_thread(name: &str) -> Part {
        if name.starts_with("endpoint") || name.starts_with("iou-") {
            Part::Endpoint
        } else {
            Part::Daemon
        }
    }

    fn is_of_server(self) -> bool {
        matches!(self, Part::Backends | Part::Decoding)
    }
}

/// Reads a process or a thread, whose part follows from one of its files. `None` if it has ended.
fn task(path: PathBuf, file: &str, part: fn(&str) -> Part) -> Option<(PathBuf, (Part, Duration))> {
    let time = on_processor(&path)?;
    let name = fs::read(path.join(file)).ok()?;
    Some((path, (part(&String::from_utf8_lossy(&name)), time)))
}

#[cfg(test)]
mod tests;
