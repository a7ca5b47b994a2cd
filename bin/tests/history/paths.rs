//! How often the rare paths have run, by the daemons' logs. A check says little about one that has not.

use std::fmt;
use std::path::PathBuf;

use crate::stage::Stage;

/// A move writes several of these lines, so its operator counts the moves.
const MEETS_PART: [&str; 3] = [
    "a move waits for an open part",
    "a move of shards waits for a prepared transaction",
    "the move has to wait for a prepared transaction",
];
/// A name, and the message of its lines. One that has a number of commits counts so often.
const PATHS: [(&str, &str); 4] = [
    ("redone parts", "has committed a part from its stored rows"),
    ("void commits", "undid commits that had reached no quorum"),
    (
        "parts that a former writer has ended by their carriers",
        "the carrier of a prepared part",
    ),
    (
        "fences for late commits",
        "a former writer may have committed a schema change",
    ),
];

/// Those of all daemons.
pub(crate) struct Logs(Vec<PathBuf>);

#[derive(Clone, Copy, Default)]
pub(crate) struct Paths {
    times: [u64; PATHS.len()],
    moves_that_met_parts: u32,
}

impl Logs {
    pub(crate) fn of(stage: &Stage) -> Logs {
        let log = |node: &String| stage.cluster.node(node).log.clone();
        Logs(stage.cluster.names().iter().map(log).collect())
    }

    fn read(&self) -> String {
        String::from_iter(self.0.iter().map(|it| std::fs::read_to_string(it).unwrap()))
    }

    /// It grows whenever a move meets an open part.
    pub(crate) fn waits_for_parts(&self) -> usize {
        let logs = self.read();
        MEETS_PART.iter().map(|it| logs.matches(it).count()).sum()
    }
}

impl Paths {
    pub(crate) fn of(logs: &Logs, moves_that_met_parts: u32) -> Paths {
        let logs = logs.read();
        let times = |line: &str| {
            line.split(' ')
                .find_map(|it| it.strip_prefix("commits=")?.parse().ok())
                .unwrap_or(1)
        };
        Paths {
            times: PATHS.map(|(_, message)| logs.lines().filter(|it| it.contains(message)).map(times).sum::<u64>()),
            moves_that_met_parts,
        }
    }
}

impl std::ops::AddAssign for Paths {
    fn add_assign(&mut self, other: Paths) {
        self.times
            .iter_mut()
            .zip(other.times)
            .for_each(|(sum, more)| *sum += more);
        self.moves_that_met_parts += other.moves_that_met_parts;
    }
}

impl fmt::Display for Paths {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ((name, _), times) in PATHS.iter().zip(self.times) {
            write!(out, "{times} {name}, ")?;
        }
        write!(out, "{} moves that met an open part", self.moves_that_met_parts)
    }
}
