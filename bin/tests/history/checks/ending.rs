//! The state of the cluster when all faults are over.

use std::collections::{BTreeMap, BTreeSet};

use super::{Kind, Violation};

#[derive(Debug, Default)]
pub(crate) struct Ending {
    /// What was still wrong when the time to recover had passed.
    pub(crate) stuck: Option<String>,
    /// The node of each daemon that has ended by itself.
    pub(crate) ended: Vec<String>,
    /// The digest of each table on each node.
    pub(crate) digests: BTreeMap<String, Vec<String>>,
    /// What `verify` and `schema diff` have printed, if they have failed.
    pub(crate) complaints: Vec<String>,
    /// How many conflicts are logged, by table and node.
    pub(crate) conflicts: BTreeMap<String, i64>,
    /// The errors that clients have got. Each begins with its SQLSTATE.
    pub(crate) errors: BTreeSet<String>,
}

/// No fault makes a statement unsupported or forbidden, so no application tries again after these.
const LASTING: [&str; 2] = ["0A000", "42501"];

pub(crate) fn check(ending: &Ending) -> Vec<Violation> {
    let mut found: Vec<_> = ending.stuck.iter().map(|why| Kind::Stuck.of(why.clone())).collect();
    for node in &ending.ended {
        found.push(Kind::Ended.of(format!("the daemon of {node}")));
    }
    for (table, digests) in &ending.digests {
        if digests.iter().collect::<BTreeSet<_>>().len() > 1 {
            found.push(Kind::Differs.of(format!("{table}: {digests:?}")));
        }
    }
    found.extend(ending.complaints.iter().map(|said| Kind::Differs.of(said.clone())));
    for (place, count) in ending.conflicts.iter().filter(|(_, count)| **count > 0) {
        found.push(Kind::Conflict.of(format!("{count} in {place}")));
    }
    let is_lasting = |error: &&String| LASTING.iter().any(|code| error.starts_with(code));
    found.extend((ending.errors.iter().filter(is_lasting)).map(|error| Kind::Refused.of(error.clone())));
    found
}
