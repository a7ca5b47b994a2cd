//! Reads processor time from `/proc/PID/stat`.
//!
//! The kernel counts in nanoseconds but shows ticks (10 ms on most machines). So measure seconds, not milliseconds.
//! For those there is `/proc/PID/schedstat`, which shows the nanoseconds of one thread while it lives.

pub(crate) mod split;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;

/// Processor time of one process, user and system together, in ticks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ticks {
    own: u64,
    /// The time of children that have ended and were waited for.
    children: u64,
    /// The part of the children's time that was spent in the kernel.
    children_system: u64,
}

/// Processor time in user mode and in the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Spent {
    /// Time in user mode.
    pub(crate) user: Duration,
    /// Time in the kernel.
    pub(crate) system: Duration,
}

impl Spent {
    pub(crate) fn since(self, before: Spent) -> Duration {
        (self.user + self.system).saturating_sub(before.user + before.system)
    }
}

/// Processor time that a process has used so far.
///
/// # Errors
/// When the process has ended.
pub(crate) fn of_process(pid: i32) -> anyhow::Result<Duration> {
    let ticks = read(&pid.to_string()).with_context(|| format!("process {pid} has ended"))?;
    Ok(duration(ticks.own))
}

/// Processor time of all children of this process that have ended.
///
/// # Errors
/// When `/proc` does not have the form that it has on Linux.
pub(crate) fn of_ended_children() -> anyhow::Result<Spent> {
    let ticks = read("self").context("cannot read /proc/self/stat")?;
    Ok(Spent {
        user: duration(ticks.children - ticks.children_system),
        system: duration(ticks.children_system),
    })
}

/// Processor time that a PostgreSQL server has used since its start. It includes all its processes, whose working
/// directory is the data directory, and those that have ended, for which the postmaster has waited.
///
/// # Errors
/// When no process runs in that directory.
pub(crate) fn of_server(data_dir: &Path) -> anyhow::Result<Duration> {
    let processes = processes(data_dir)?;
    Ok(duration(
        processes.iter().map(|(_, ticks)| ticks.own + ticks.children).sum(),
    ))
}

/// As [`of_server`], but only the processes that have ended are rounded to ticks.
pub(crate) fn of_server_exactly(data_dir: &Path) -> anyhow::Result<Duration> {
    let time = |(pid, ticks): &(String, Ticks)| {
        let own = on_processor(&Path::new("/proc").join(pid));
        own.unwrap_or_else(|| duration(ticks.own)) + duration(ticks.children)
    };
    Ok(processes(data_dir)?.iter().map(time).sum())
}

/// The exact processor time of each thread that a process has at one moment.
#[derive(Debug)]
pub(crate) struct Threads(BTreeMap<PathBuf, Duration>);

impl Threads {
    pub(crate) fn of(pid: i32) -> anyhow::Result<Threads> {
        let tasks = fs::read_dir(format!("/proc/{pid}/task")).with_context(|| format!("process {pid} has ended"))?;
        let paths = tasks.filter_map(|task| Some(task.ok()?.path()));
        let times: BTreeMap<_, _> = paths
            .filter_map(|task| on_processor(&task).map(|time| (task, time)))
            .collect();
        anyhow::ensure!(!times.is_empty(), "the kernel shows no schedstat of process {pid}");
        Ok(Threads(times))
    }

    /// A thread that has ended in between does not count.
    pub(crate) fn since(&self, before: &Threads) -> Duration {
        let earlier = |task: &Path| before.0.get(task).copied().unwrap_or_default();
        self.0
            .iter()
            .map(|(task, time)| time.saturating_sub(earlier(task)))
            .sum()
    }
}

fn on_processor(task: &Path) -> Option<Duration> {
    let text = fs::read_to_string(task.join("schedstat")).ok()?;
    Some(Duration::from_nanos(text.split(' ').next()?.parse().ok()?))
}

/// The id and the times of each process of a server.
fn processes(data_dir: &Path) -> anyhow::Result<Vec<(String, Ticks)>> {
    let data_dir = fs::canonicalize(data_dir).with_context(|| format!("no directory {}", data_dir.display()))?;
    let entries = fs::read_dir("/proc").context("cannot list /proc")?;
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let pids = names.filter(|name| name.bytes().all(|byte| byte.is_ascii_digit()));
    let is_inside = |pid: &str| fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd == data_dir);
    // A process that is ending has no directory, and is not in its parent's sum yet.
    let inside = pids.filter(|pid| is_inside(pid) || parent(pid).is_some_and(|parent| is_inside(&parent)));
    let times: Vec<_> = inside.filter_map(|pid| read(&pid).map(|ticks| (pid, ticks))).collect();
    anyhow::ensure!(!times.is_empty(), "no server runs in {}", data_dir.display());
    Ok(times)
}

fn parent(pid: &str) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    Some(stat.rsplit_once(')')?.1.split_ascii_whitespace().nth(1)?.to_owned())
}

fn duration(ticks: u64) -> Duration {
    Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}

fn read(pid: &str) -> Option<Ticks> {
    parse(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

/// Parses `PID (name) STATE …`. The name may contain spaces and parentheses, so fields are counted from the last `)`.
fn parse(text: &str) -> Option<Ticks> {
    let (_, after_name) = text.rsplit_once(')')?;
    // utime, stime, cutime and cstime are fields 14 to 17, and the state is field 3 (proc(5)).
    let mut fields = after_name.split_ascii_whitespace().skip(11);
    let mut next = || fields.next()?.parse::<u64>().ok();
    let (user, system, children_user, children_system) = (next()?, next()?, next()?, next()?);
    Some(Ticks {
        own: user + system,
        children: children_user + children_system,
        children_system,
    })
}

#[cfg(test)]
mod tests;
