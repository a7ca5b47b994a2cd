//! Signals to the processes of a node, and a supervisor that starts those that have ended.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::{Cluster, What};

/// A start launches its process at once, and then waits for an answer. Another fault may keep that answer away.
const LAUNCH_MAX: Duration = Duration::from_millis(10);

/// The start time tells it from a later process with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pid: i32,
    start: u64,
}

impl Process {
    pub(super) fn daemon(cluster: &Cluster, node: &str) -> Option<Process> {
        let node = cluster.node(node);
        Some(Process {
            pid: node.engine_pid?,
            start: node.engine_start?,
        })
        .filter(Process::is_alive)
    }

    pub(super) fn postmaster(cluster: &Cluster, node: &str) -> Option<Process> {
        let node = cluster.node(node);
        Some(Process {
            pid: node.postgres_pid?,
            start: node.postgres_start?,
        })
        .filter(Process::is_alive)
    }

    pub(super) fn with_id(pid: i32) -> Option<Process> {
        Process::read(pid).map(|(process, _)| process)
    }

    /// The living process with this id, and the id of its parent (proc(5)).
    fn read(pid: i32) -> Option<(Process, i32)> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let fields: Vec<_> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let process = Process {
            pid,
            start: fields.get(19)?.parse().ok()?,
        };
        (!["Z", "X"].contains(&fields[0])).then_some((process, fields[1].parse().ok()?))
    }

    pub(super) fn is_alive(&self) -> bool {
        Process::read(self.pid).is_some_and(|(now, _)| now == *self)
    }

    fn children(self) -> Vec<Process> {
        let pids = fs::read_dir("/proc")
            .unwrap()
            .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        let children = pids.filter_map(Process::read).filter(|(_, parent)| *parent == self.pid);
        children.map(|(child, _)| child).collect()
    }

    /// It may have ended meanwhile.
    pub(super) fn signal(self, signal: Signal) {
        if self.is_alive() {
            let sent = kill_process(Pid::from_raw(self.pid).unwrap(), signal);
            assert!(matches!(sent, Ok(()) | Err(rustix::io::Errno::SRCH)), "{sent:?}");
        }
    }
}

/// The daemon and the postmaster of a node, as far as they run.
pub(super) fn of(cluster: &Cluster, node: &str, what: What) -> Vec<Process> {
    let daemon = Process::daemon(cluster, node).filter(|_| what != What::Postgres);
    let postmaster = Process::postmaster(cluster, node).filter(|_| what != What::Engine);
    daemon.into_iter().chain(postmaster).collect()
}

/// Stops these processes and their children with SIGSTOP, and returns them all.
pub(super) fn freeze(parents: &[Process]) -> Vec<Process> {
    // A postmaster comes first, so that it forks no more.
    parents.iter().for_each(|process| process.signal(Signal::STOP));
    let children = Vec::from_iter(parents.iter().flat_map(|process| process.children()));
    children.iter().for_each(|process| process.signal(Signal::STOP));
    [parents, &children].concat()
}

/// Lets these processes and their children run for 0.4 s in each 1.6 s.
pub(super) async fn starve(parents: Vec<Process>, lasts: Duration) {
    let began = Instant::now();
    while began.elapsed() < lasts {
        let frozen = freeze(&parents);
        tokio::time::sleep(Duration::from_millis(1_200)).await;
        frozen.iter().for_each(|process| process.signal(Signal::CONT));
        tokio::time::sleep(Duration::from_millis(400)).await;
    }
}

/// Does what systemd does for a service, and notes each daemon that ends although nobody has told it to.
#[derive(Default)]
pub(super) struct Supervisor {
    /// The daemons that have no reason to end.
    trusted: BTreeMap<String, Process>,
    /// Processes that were told to end.
    ending: Vec<Process>,
    pub(super) ended: Vec<String>,
}

impl Supervisor {
    /// Sends the daemon and the postmaster a signal each that ends them, and does not wait.
    pub(super) fn end(&mut self, cluster: &Cluster, node: &str, what: What, signals: [Signal; 2]) {
        let daemon = Process::daemon(cluster, node).filter(|_| what != What::Postgres);
        let postmaster = Process::postmaster(cluster, node).filter(|_| what != What::Engine);
        if what != What::Postgres {
            self.excuse(cluster, node);
        }
        for (process, signal) in [daemon, postmaster].into_iter().zip(signals) {
            self.ending.extend(process.inspect(|process| process.signal(signal)));
        }
    }

    /// This node's daemon may end, unless it has already.
    pub(super) fn excuse(&mut self, cluster: &Cluster, node: &str) {
        if Process::daemon(cluster, node).is_some() {
            self.trusted.remove(node);
        }
    }

    /// From now on this node's daemon must not end by itself.
    pub(super) fn trust(&mut self, cluster: &Cluster, node: &str) {
        let daemon = Process::daemon(cluster, node).filter(|daemon| !self.ending.contains(daemon));
        self.trusted.extend(daemon.map(|daemon| (node.to_owned(), daemon)));
    }

    /// Whether a trusted daemon has ended since the last call.
    pub(super) fn has_lost(&mut self, node: &str) -> bool {
        let is_lost = self.trusted.get(node).is_some_and(|daemon| !daemon.is_alive());
        if is_lost {
            self.trusted.remove(node);
            self.ended.push(node.to_owned());
        }
        is_lost
    }

    /// A process that was told to end, and still runs.
    pub(super) fn lingering(&mut self) -> Option<Process> {
        self.ending.retain(Process::is_alive);
        self.ending.first().copied()
    }
}

/// Starts a process, and does not wait until it answers.
pub(super) async fn launch(cluster: &mut Cluster, node: &str, what: What) -> Result<(), String> {
    let started = tokio::time::timeout(LAUNCH_MAX, cluster.try_start(node, what)).await;
    started.unwrap_or(Ok(())).map_err(|error| error.to_string())
}
