//! Leases: what one node at a time may do.
//!
//! No clock is compared with another. The holder counts from the moment at which it asked for the lease, and stops after
//! two thirds of the time. Others count from the moment at which they saw the last renewal, which is later, and wait for
//! the whole time. So they do not overlap while clocks run at about the same speed, however wrong their time of day is.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, Origin};
use synapse_engine_replication::Monotonic;

/// The name of a lease: 1 to 32 of `a-z` and `-`. Each cell has its own leases. Those of a cell `b` end in `@b`, and those of
/// `main` in nothing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct LeaseName {
    purpose: String,
    cell: CellName,
}

/// The text is not the name of a lease.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid lease {0:?}: expected 1 to 32 of a-z and -, and perhaps @ and a cell")]
pub struct InvalidLeaseName(String);

impl LeaseName {
    /// The lease of a cell's writer.
    #[must_use]
    pub fn writer(cell: CellName) -> Self {
        let purpose = "writer".to_owned();
        LeaseName { purpose, cell }
    }

    /// The lease of the node that changes a cell's schema.
    #[must_use]
    pub fn schema(cell: CellName) -> Self {
        let purpose = "schema".to_owned();
        LeaseName { purpose, cell }
    }

    /// The cell whose members may hold it.
    #[must_use]
    pub const fn cell(&self) -> CellName {
        self.cell
    }
}

impl FromStr for LeaseName {
    type Err = InvalidLeaseName;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (purpose, cell) = match text.split_once('@') {
            Some((purpose, cell)) => (purpose, cell.parse().ok().filter(|cell: &CellName| !cell.is_main())),
            None => (text, Some(CellName::MAIN)),
        };
        let fits = (1..=32).contains(&purpose.len()) && purpose.bytes().all(|b| b.is_ascii_lowercase() || b == b'-');
        let cell = cell.filter(|_| fits).ok_or_else(|| InvalidLeaseName(text.to_owned()))?;
        let purpose = purpose.to_owned();
        Ok(LeaseName { purpose, cell })
    }
}

impl TryFrom<String> for LeaseName {
    type Error = InvalidLeaseName;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<LeaseName> for String {
    fn from(name: LeaseName) -> Self {
        name.to_string()
    }
}

impl fmt::Display for LeaseName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.purpose)?;
        if self.cell.is_main() {
            return Ok(());
        }
        write!(f, "@{}", self.cell)
    }
}

/// A lease, as all nodes see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Lease {
    /// Who holds it. `None` if it was released, or if its holder was removed from the cluster.
    pub holder: Option<Origin>,
    /// Grows with each new holder. Whoever acts under the lease names its epoch, so that a late act of an earlier holder
    /// is recognised.
    pub epoch: u64,
    /// How often the holder has renewed it.
    pub renewals: u64,
    /// For how long each renewal is valid.
    pub valid_ms: u32,
}

impl Lease {
    fn valid_micros(&self) -> u64 {
        u64::from(self.valid_ms) * 1_000
    }
}

/// What a node that does not hold a lease has seen of it.
#[derive(Clone, Debug, Default)]
pub struct LeaseWatch {
    seen: Option<(Lease, Monotonic)>,
}

impl LeaseWatch {
    /// Notes the present state of the lease.
    pub fn observe(&mut self, lease: &Lease, now: Monotonic) {
        if self.seen.as_ref().is_none_or(|(seen, _)| seen != lease) {
            self.seen = Some((lease.clone(), now));
        }
    }

    /// What [`TakeLease`](crate::Command::TakeLease) has to name if the lease may be taken now. `None` while its holder
    /// may still rely on it.
    #[must_use]
    pub fn may_take(&self, now: Monotonic) -> Option<Option<(u64, u64)>> {
        let Some((lease, since)) = &self.seen else {
            return Some(None);
        };
        let over = lease.holder.is_none() || now.0.saturating_sub(since.0) >= lease.valid_micros();
        over.then_some(Some((lease.epoch, lease.renewals)))
    }
}

/// A lease that this node holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tenure {
    /// The epoch to name with every act under the lease.
    pub epoch: u64,
    /// Until when this node may act under it.
    pub until: Monotonic,
}

impl Tenure {
    /// The tenure that follows from a lease which this node asked for, or renewed, at `asked`.
    ///
    /// Only the reply [`Changed`](crate::Reply::Changed) to that very request grants it. A state that names this node
    /// does not: it may be due to an earlier request, even one from before a restart.
    #[must_use]
    pub fn new(lease: &Lease, asked: Monotonic) -> Self {
        Tenure {
            epoch: lease.epoch,
            until: Monotonic(asked.0 + lease.valid_micros() * 2 / 3),
        }
    }

    /// Whether this node may act under the lease.
    #[must_use]
    pub fn holds(&self, now: Monotonic) -> bool {
        now < self.until
    }
}

#[cfg(test)]
mod tests;
