//! Finds the deadlocks that no single server sees.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use synapse_engine_identity::CellName;

/// A transaction in several cells. A younger one is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Name {
    /// When it began in its first cell, in microseconds since 1970.
    pub began: i64,
    /// A random number.
    pub number: u64,
}

impl Name {
    /// A change of all cells that is on its way: its prepared branches, and the applier that is to write its late
    /// decision. It is older than all others, so it is never the victim.
    pub const LATE: Name = Name { began: 0, number: 0 };

    /// The transaction's name during a statement that can be undone, and run in another way. That is the victim of each
    /// cycle that it is in.
    #[must_use]
    pub const fn yielding(self) -> Name {
        Name {
            began: i64::MAX,
            ..self
        }
    }
}

/// A server process in one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServerProcess {
    /// The process id.
    pub pid: u32,
    /// When that transaction began, in microseconds since 1970.
    pub began: i64,
}

/// A process, and what it is a branch of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// The process.
    pub backend: ServerProcess,
    /// `None` if no endpoint has named it.
    pub of: Option<Name>,
}

/// One process waits for a lock because of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    /// The cell of both.
    pub cell: CellName,
    /// The process that waits.
    pub waiter: Process,
    /// Since when, in microseconds since 1970.
    pub since: i64,
    /// The process that holds the lock, or is ahead in its queue.
    pub blocker: Process,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Node {
    Named(Name),
    Alone(CellName, ServerProcess),
}

impl Wait {
    fn node(&self, process: Process) -> Node {
        process.of.map_or(Node::Alone(self.cell, process.backend), Node::Named)
    }

    fn identity(&self) -> (CellName, ServerProcess, i64, ServerProcess) {
        (self.cell, self.waiter.backend, self.since, self.blocker.backend)
    }
}

/// Who waits for whom, in all cells.
#[derive(Debug, Default)]
pub struct Graph(BTreeMap<Node, Vec<Wait>>);

impl FromIterator<Wait> for Graph {
    fn from_iter<T: IntoIterator<Item = Wait>>(waits: T) -> Self {
        let mut graph = Graph::default();
        for wait in waits {
            graph.0.entry(wait.node(wait.waiter)).or_default().push(wait);
        }
        graph
    }
}

impl Graph {
    /// The waits that an earlier look has shown too. The cells answer at different moments, but all these have held at one.
    #[must_use]
    pub fn lasting_since(self, earlier: &Graph) -> Graph {
        let before = BTreeSet::from_iter(earlier.0.values().flatten().map(Wait::identity));
        let waits = self.0.into_values().flatten();
        waits.filter(|wait| before.contains(&wait.identity())).collect()
    }

    /// A cycle through several cells in which this is the youngest of the named transactions. So each cycle has one victim, and
    /// endpoints need no agreement. A cycle within one cell is left to its server, which may only have to reorder a queue, unless
    /// the victim is [yielding](Name::yielding).
    #[must_use]
    pub fn cycle_of_victim(&self, victim: Name) -> Option<Vec<Wait>> {
        let start = Node::Named(victim);
        // Each node is reached in two ways: within the cell of the first wait, or not.
        let mut came_by = BTreeMap::<(Node, Option<CellName>), (Wait, Option<(Node, Option<CellName>)>)>::new();
        let mut open = VecDeque::from([None]);
        while let Some(at) = open.pop_front() {
            for wait in self.0.get(&at.map_or(start, |(node, _)| node)).into_iter().flatten() {
                let within = at.map_or(Some(wait.cell), |(_, cell): (_, Option<CellName>)| cell);
                let next = (wait.node(wait.blocker), within.filter(|cell| *cell == wait.cell));
                if next.0 == start && (next.1.is_none() || victim == victim.yielding()) {
                    let earlier = std::iter::successors(Some((*wait, at)), |(_, at)| Some(came_by[&(*at)?]));
                    let mut cycle = Vec::from_iter(earlier.map(|(wait, _)| wait));
                    cycle.reverse();
                    return Some(cycle);
                }
                if wait.blocker.of < Some(victim) && !came_by.contains_key(&next) {
                    came_by.insert(next, (*wait, at));
                    open.push_back(Some(next));
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests;
