//! The name of a prepared part.

use std::fmt;

use serde::{Deserialize, Serialize};
use synapse_engine_identity::CellName;

const FINAL: &str = " final";

/// A commit in several cells. It is random, and each attempt has another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Id(pub i64);

/// What a transaction has written in a cell that does not decide. It is shown as the name for `PREPARE TRANSACTION`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Part {
    /// Its commit.
    pub id: Id,
    /// The cell whose commit decides.
    pub decider: CellName,
    /// Whether a branch of its transaction has voted [`Vote::Final`](crate::Vote::Final).
    pub is_final: bool,
}

impl Part {
    /// `None` for the name of an application's own prepared transaction.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let (id, rest) = name.strip_prefix("synapse part ")?.split_once(" for ")?;
        let (decider, is_final) = rest.strip_suffix(FINAL).map_or((rest, false), |it| (it, true));
        let (id, decider) = (Id(id.parse().ok()?), decider.parse().ok()?);
        Some(Part { id, decider, is_final }).filter(|part| part.to_string() == name)
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = if self.is_final { FINAL } else { "" };
        write!(f, "synapse part {} for {}{suffix}", self.id.0, self.decider)
    }
}

#[cfg(test)]
mod tests;
