//! The commits that the sequencer has heard of, and not put in order yet.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use synapse_engine_identity::{CellName, Hlc, Origin};
use synapse_wal_types::Lsn;

use crate::{Id, Summaries, Summary, Tie};

/// No more commits of one log are read ahead. A branch that lies further behind its decision comes as a transaction of its own.
const AHEAD_MAX: usize = 1 << 18;

#[derive(Debug, Default)]
pub(crate) struct Pending {
    logs: BTreeMap<Origin, Log>,
    /// How many commits of a cell come before one with this id in another cell.
    preceding: BTreeMap<(CellName, Id), usize>,
    branches: BTreeMap<(CellName, Id), (Origin, Summary)>,
}

#[derive(Debug)]
struct Log {
    cell: CellName,
    queue: VecDeque<Summary>,
    /// How far it has been read.
    read: Lsn,
    /// How far its commits are known to stand.
    end: Lsn,
}

impl Log {
    /// The time up to which all its commits are read.
    fn horizon(&self) -> Hlc {
        match self.read >= self.end || self.queue.len() >= AHEAD_MAX {
            true => Hlc(u64::MAX),
            false => self.queue.back().map_or(Hlc(0), |it| it.time),
        }
    }
}

impl Pending {
    /// A log ends at `end` or later. If it is new here, it is read after `reach`.
    pub(crate) fn extend(&mut self, cell: CellName, origin: Origin, reach: Lsn, end: Lsn) {
        let log = self.logs.entry(origin).or_insert(Log {
            cell,
            queue: VecDeque::new(),
            read: reach,
            end,
        });
        log.end = log.end.max(end);
    }

    /// What is to be read next: after the first position, up to the second.
    pub(crate) fn unread(&self) -> Vec<(CellName, Origin, Lsn, Lsn)> {
        let unread = self.logs.iter().filter(|(_, log)| log.horizon() < Hlc(u64::MAX));
        unread.map(|(origin, it)| (it.cell, *origin, it.read, it.end)).collect()
    }

    pub(crate) fn push(&mut self, origin: Origin, Summaries { commits, until }: Summaries) {
        let log = self.logs.get_mut(&origin).expect("only known logs are read");
        log.read = log.read.max(until);
        for summary in commits {
            for tie in &summary.ties {
                match *tie {
                    Tie::Stores(id) | Tie::Decides(id, _) | Tie::Gives(id) => {
                        *self.preceding.entry((log.cell, id)).or_default() += 1;
                    }
                    Tie::Branch(id, _) => drop(self.branches.insert((log.cell, id), (origin, summary.clone()))),
                    Tie::Takes(..) => {}
                }
            }
            log.queue.push_back(summary);
        }
    }

    pub(crate) fn pop(&mut self, origin: Origin) -> (CellName, Summary) {
        let log = self.logs.get_mut(&origin).expect("only known logs have commits");
        let summary = log.queue.pop_front().expect("it was chosen for its first commit");
        for tie in &summary.ties {
            match *tie {
                Tie::Stores(id) | Tie::Decides(id, _) | Tie::Gives(id) => {
                    let entry = self.preceding.entry((log.cell, id)).and_modify(|count| *count -= 1);
                    if let Entry::Occupied(entry) = entry
                        && *entry.get() == 0
                    {
                        entry.remove();
                    }
                }
                Tie::Branch(id, _) => drop(self.branches.remove(&(log.cell, id))),
                Tie::Takes(..) => {}
            }
        }
        (log.cell, summary)
    }

    /// The first commit of each log.
    pub(crate) fn heads(&self) -> impl Iterator<Item = (CellName, Origin, &Summary)> {
        let logs = self.logs.iter();
        logs.filter_map(|(origin, log)| Some((log.cell, *origin, log.queue.front()?)))
    }

    /// The earliest of these, in one cell or in all. `None` if a log may have an earlier one that is not read.
    pub(crate) fn earliest(&self, within: Option<CellName>) -> Option<(CellName, Origin, &Summary)> {
        let heads = self.heads().filter(|it| within.is_none_or(|cell| cell == it.0));
        let earliest = heads.min_by_key(|(_, origin, summary)| (summary.time, *origin))?;
        let is_starved = |log: &Log| log.queue.is_empty() && log.read < log.end;
        (!self.logs.values().any(is_starved)).then_some(earliest)
    }

    /// Whether all commits of a cell up to this time are read.
    pub(crate) fn has_read(&self, cell: CellName, time: Hlc) -> bool {
        self.logs.values().all(|log| log.cell != cell || log.horizon() >= time)
    }

    pub(crate) fn is_full(&self, cell: CellName) -> bool {
        let mut logs = self.logs.values();
        logs.any(|log| log.cell == cell && log.queue.len() >= AHEAD_MAX)
    }

    pub(crate) fn precedes(&self, cell: CellName, id: Id) -> bool {
        self.preceding.contains_key(&(cell, id))
    }

    pub(crate) fn branch(&self, cell: CellName, id: Id) -> Option<&(Origin, Summary)> {
        self.branches.get(&(cell, id))
    }

    /// Whether a branch may come before the commits that its cell has made since it was stored. Its locks have kept these off its
    /// rows. After a failover only the writer's gate has, which a commit on a server's own port does not pass.
    pub(crate) fn may_overtake(&self, cell: CellName, branch: &Summary) -> bool {
        let logs = self.logs.values().filter(|log| log.cell == cell && branch.is_redone);
        let mut earlier = logs.flat_map(|log| log.queue.iter().take_while(|it| it.time < branch.time));
        !earlier.any(|it| it.is_direct && it.is_wanted)
    }

    /// The logs of which nothing is left, each with how far it has been read.
    pub(crate) fn exhausted(&self) -> impl Iterator<Item = (Origin, Lsn)> {
        let empty = self.logs.iter().filter(|(_, log)| log.queue.is_empty());
        empty.map(|(origin, log)| (*origin, log.read))
    }
}
