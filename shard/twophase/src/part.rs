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
pub struct Part {
    /// The branch's commit.
    pub id: Id,
    /// The cell whose commit decides.
    pub decider: CellName,
    /// What its commit is.
    pub kind: Kind,
}

/// How the prepared branches of a transaction commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// Provisionally. A former writer undoes the rows of a void commit.
    Rows,
    /// A branch has voted [`Vote::Final`](crate::Vote::Final). The writer sends a branch's changes to its peers in a
    /// provisional commit, the *carrier*, and the branch commits when that stands. The deciding branch is prepared too,
    /// if it can be.
    Carried,
    /// A branch cannot be undone, and a node has version 0.2.0. A commit may reach its cell late.
    Final,
}

impl Kind {
    /// Whether a server cannot undo the commit.
    #[must_use]
    pub const fn is_final(self) -> bool {
        !matches!(self, Kind::Rows)
    }

    const fn suffix(self) -> &'static str {
        match self {
            Kind::Rows => "",
            Kind::Carried => " carried",
            Kind::Final => " final",
        }
    }
}

impl Part {
    /// `None` for the name of an application's own prepared transaction.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let (id, rest) = name.strip_prefix("synapse part ")?.split_once(" for ")?;
        let spelled = |kind: Kind| Some((rest.strip_suffix(kind.suffix())?, kind));
        let (decider, kind) = [Kind::Carried, Kind::Final, Kind::Rows].into_iter().find_map(spelled)?;
        let (id, decider) = (Id(id.parse().ok()?), decider.parse().ok()?);
        Some(Part { id, decider, kind }).filter(|part| part.to_string() == name)
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "synapse part {} for {}{}",
            self.id.0,
            self.decider,
            self.kind.suffix()
        )
    }
}

#[cfg(test)]
mod tests;
