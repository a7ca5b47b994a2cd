//! The cases, and the setups that they need.

use std::fmt;

use clap::ValueEnum;

/// A case of the benchmark `shards`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Case {
    /// A write on one unsharded node, against a plain server.
    Node,
    /// The same on three nodes, against a primary with two standbys.
    Replicated,
    /// Reads, writes and loaded rows a second of a cell of three nodes.
    Rates,
    /// A read by key, in one cell and in three.
    Read,
    /// A write by key, in one cell and in three.
    Write,
    /// The busiest node of two and of three cells.
    Busiest,
    /// The bytes of the fullest node of two and of three cells.
    Bytes,
    /// A lookup by another key.
    Lookup,
    /// A count of all rows.
    Count,
    /// The first ten of all rows.
    First,
    /// A transfer over two cells.
    Transfer,
    /// Transfers beside a client that reads over cells.
    Beside,
    /// A deadlock over two cells.
    Deadlock,
    /// An INSERT whose shard key is drawn.
    Drawn,
    /// An INSERT with a unique key that lacks the shard key.
    Unique,
    /// A COPY into three cells.
    Copy,
    /// A move against a pipe, its memory, and the writes during one.
    Move,
    /// An idle node, also with many tables.
    Idle,
    /// Statements by key with eight cells, against two.
    Cells,
    /// Statements by key with many sharded tables, against two.
    Tables,
}

/// Two systems that are compared. `layout.rs` says what they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setup {
    OneNode,
    ThreeNodes,
    OneCell,
    TwoCells,
    ThreeCells,
    Moving,
    EightCells,
    ManyTables,
}

/// The setups with their cases, in the order in which they run.
///
/// A commit in several cells, like a schema change, leaves a second WAL sender behind for a while. Reads do not feel
/// it, so they use that time. Cases that make such commits come last.
const ORDER: [(Setup, &[Case]); 8] = [
    (Setup::OneNode, &[Case::Node]),
    (Setup::ThreeNodes, &[Case::Replicated, Case::Rates]),
    (Setup::OneCell, &[Case::Read, Case::Write]),
    (Setup::TwoCells, &[Case::Bytes, Case::Busiest]),
    (
        Setup::ThreeCells,
        &[
            Case::Bytes,
            Case::Read,
            Case::Lookup,
            Case::Count,
            Case::First,
            Case::Idle,
            Case::Write,
            Case::Busiest,
            Case::Unique,
            Case::Drawn,
            Case::Transfer,
            Case::Beside,
            Case::Copy,
            Case::Deadlock,
        ],
    ),
    (Setup::Moving, &[Case::Move]),
    (Setup::EightCells, &[Case::Cells]),
    (Setup::ManyTables, &[Case::Idle, Case::Tables]),
];

/// The setups that these cases need, each once, with the cases to run there. No case stands for all.
pub(super) fn plan(chosen: &[Case]) -> Vec<(Setup, Vec<Case>)> {
    let is_chosen = |case: &Case| chosen.is_empty() || chosen.contains(case);
    let setups = ORDER.map(|(setup, cases)| (setup, Vec::from_iter(cases.iter().copied().filter(is_chosen))));
    setups.into_iter().filter(|(_, cases)| !cases.is_empty()).collect()
}

impl Setup {
    /// The name as it appears in messages and file names.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Setup::OneNode => "one-node",
            Setup::ThreeNodes => "three-nodes",
            Setup::OneCell => "one-cell",
            Setup::TwoCells => "two-cells",
            Setup::ThreeCells => "three-cells",
            Setup::Moving => "moving",
            Setup::EightCells => "eight-cells",
            Setup::ManyTables => "many-tables",
        }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no case is skipped").get_name())
    }
}

#[cfg(test)]
mod tests;
