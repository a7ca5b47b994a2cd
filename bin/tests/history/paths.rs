//! How often the rare paths have run, by the daemons' logs. A check says little about one that has not.

use std::fmt;

use crate::stage::Stage;

/// A name, and the message of its lines. One that has a number of commits counts so often.
const PATHS: [(&str, &str); 5] = [
    ("redone parts", "has committed a part from its stored rows"),
    ("void commits", "undid commits that had reached no quorum"),
    ("moves that met an open part", "a move waits for an open part"),
    (
        "parts that a former writer has ended by their carriers",
        "the carrier of a prepared part",
    ),
    (
        "fences for late commits",
        "a former writer may have committed a schema change",
    ),
];

#[derive(Clone, Copy, Default)]
pub(crate) struct Paths([u64; PATHS.len()]);

impl Paths {
    pub(crate) fn of(stage: &Stage) -> Paths {
        let read = |node: &String| std::fs::read_to_string(&stage.cluster.node(node).log).unwrap();
        let logs = String::from_iter(stage.cluster.names().iter().map(read));
        let times = |line: &str| {
            line.split(' ')
                .find_map(|it| it.strip_prefix("commits=")?.parse().ok())
                .unwrap_or(1)
        };
        Paths(PATHS.map(|(_, message)| logs.lines().filter(|it| it.contains(message)).map(times).sum::<u64>()))
    }
}

impl std::ops::AddAssign for Paths {
    fn add_assign(&mut self, other: Paths) {
        self.0.iter_mut().zip(other.0).for_each(|(sum, more)| *sum += more);
    }
}

impl fmt::Display for Paths {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each = PATHS
            .iter()
            .zip(self.0)
            .map(|((name, _), times)| format!("{times} {name}"));
        out.write_str(&Vec::from_iter(each).join(", "))
    }
}
