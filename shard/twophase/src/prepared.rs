//! The name of a prepared branch.

use std::fmt;

use serde::{Deserialize, Serialize};
use synapse_engine_identity::CellName;

/// A commit in several cells. It is random, and each attempt has another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Id(pub i64);

/// What a transaction has written in a cell that does not decide. It is shown as the name for `PREPARE TRANSACTION`. One that is
/// prepared in the deciding cell itself is to commit, and is not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PreparedBranch {
    /// The branch's commit.
    pub id: Id,
    /// The cell whose commit decides.
    #[serde(rename = "decider")]
    pub deciding_cell: CellName,
    /// What its commit is.
    pub kind: CommitKind,
}

/// How the prepared branches of a transaction commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CommitKind {
    /// Provisionally. A former writer undoes the rows of a void commit.
    Rows,
    /// A branch has voted [`Vote::Final`](crate::Vote::Final). The writer sends a branch's changes to its peers in a
    /// provisional commit, the *carrier*, and the branch commits when that stands. The deciding branch is prepared too,
    /// if it can be.
    Carried,
    /// A branch cannot be undone, and a node has version 0.2.0. A commit may reach its cell late.
    Final,
}

impl CommitKind {
    /// Whether a server cannot undo the commit.
    #[must_use]
    pub const fn is_final(self) -> bool {
        !matches!(self, CommitKind::Rows)
    }

    const fn suffix(self) -> &'static str {
        match self {
            CommitKind::Rows => "",
            CommitKind::Carried => " carried",
            CommitKind::Final => " final",
        }
    }
}

impl PreparedBranch {
    /// `None` for the name of an application's own prepared transaction.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let (id, rest) = name.strip_prefix("synapse part ")?.split_once(" for ")?;
        let spelled = |kind: CommitKind| Some((rest.strip_suffix(kind.suffix())?, kind));
        let (deciding_cell, kind) = [CommitKind::Carried, CommitKind::Final, CommitKind::Rows]
            .into_iter()
            .find_map(spelled)?;
        let (id, deciding_cell) = (Id(id.parse().ok()?), deciding_cell.parse().ok()?);
        Some(PreparedBranch {
            id,
            deciding_cell,
            kind,
        })
        .filter(|branch| branch.to_string() == name)
    }
}

impl fmt::Display for PreparedBranch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "synapse part {} for {}{}",
            self.id.0,
            self.deciding_cell,
            self.kind.suffix()
        )
    }
}

#[cfg(test)]
mod tests;
