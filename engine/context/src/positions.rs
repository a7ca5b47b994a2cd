//! How far this node's own stream is: its positions, and a check of their order.

use synapse_wal_types::Lsn;

use crate::error::Error;
use crate::shared::Shared;

/// Positions in one stream. The comment on each says what is true of everything before it. `docs/internals/architecture.md` shows
/// them as a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Positions {
    /// Every member has applied it, and it is gone from the log.
    pub pruned: Lsn,
    /// It is on this node's disk.
    pub durable: Lsn,
    /// It may go to peers.
    pub shippable: Lsn,
    /// It is in the log.
    pub written: Lsn,
    /// It is on this node's disk with the progress that goes with it: the server may forget it.
    pub confirmed: Lsn,
    /// Capture has read it.
    pub captured: Lsn,
}

impl Positions {
    /// Reads the current positions. Lower ones are read first, because the higher ones can only grow meanwhile.
    ///
    /// # Errors
    /// When the log cannot be opened.
    pub fn now(shared: &Shared) -> Result<Self, Error> {
        let log = shared.logs.own()?;
        Ok(Positions {
            pruned: log.begin(),
            durable: log.durable(),
            shippable: *shared.logs.shippable.borrow(),
            written: log.end(),
            confirmed: *shared.stream.confirmed.borrow(),
            captured: *shared.stream.captured.borrow(),
        })
    }

    /// Whether every position is still behind those that it must not pass.
    #[must_use]
    pub fn are_in_order(&self) -> bool {
        // Positions in the log and positions in the stream are compared separately: capture also passes WAL that
        // publishes nothing. An empty log has no positions yet; a log that is created again is empty for a moment.
        let log = self.pruned <= self.durable && self.durable.max(self.shippable) <= self.written;
        (log || self.written == Lsn::ZERO) && self.confirmed <= self.captured
    }
}

#[cfg(test)]
mod tests;
