//! When capture may write into a journal that is over its limit.
//!
//! The limit makes a node wait for members that lag. But waiting does not always bring room. A peer's write is stable
//! only when this node's durable progress has passed it, and when the peers have all that this node wrote before it. A
//! node that has stopped journalling gives neither, so a conflict, a re-check or a second full journal would keep it full
//! for ever.
//!
//! *Law: over its limit a node's own log grows by one step at a time, and only after every member has applied all that
//! any member had journalled.* A member that lags or is away therefore costs one step at most. The exception is a
//! node for whose own transactions an applier waits: without a step that applier would never catch up.

use synapse_engine_identity::{Origin, VersionVector};
use synapse_wal_types::Lsn;

use crate::members::Members;
use crate::stability::Heartbeat;

/// A step is the limit divided by this. Each step rebuilds the registers, so they should be few.
const STEPS_IN_LIMIT: u64 = 4;

/// The sizes of a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalBytes {
    /// This node's own log.
    pub own: u64,
    /// All logs.
    pub all: u64,
    /// The limit for all logs.
    pub limit: u64,
}

/// How far a member is, by its own word. Unlike stability it counts at once, so nothing may be forgotten by it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The member.
    pub origin: Origin,
    /// Its last transaction that its journal holds.
    pub journalled: Lsn,
    /// What it has applied of the others.
    pub applied: VersionVector,
}

impl Report {
    /// What a peer's heartbeat says to a node that has applied `here`.
    #[must_use]
    pub fn of_peer(heartbeat: &Heartbeat, here: &VersionVector) -> Self {
        let Heartbeat { origin, last_txn, .. } = *heartbeat;
        let end = heartbeat.durable.get(origin);
        // A log without transactions ends where its stream began, and nobody ever applies that position.
        let may_be_empty = last_txn > end && here.get(origin) == Lsn::ZERO;
        Report {
            origin,
            journalled: if may_be_empty { Lsn::ZERO } else { last_txn.min(end) },
            applied: heartbeat.applied.clone(),
        }
    }
}

/// How far this node's own log may grow while the journal is over its limit.
#[derive(Debug, Default)]
pub struct Overdraft {
    ceiling_bytes: u64,
    /// What every member must have applied before the next step. It is fixed once, because under load something newer
    /// is always on its way.
    awaited: Option<VersionVector>,
    /// Whether the applier has waited for the own log since the last look.
    blocks_applier: bool,
}

impl Overdraft {
    /// An applier needs the values of a local transaction that is not journalled, or waits for that transaction, which waits
    /// for a quorum.
    pub const fn note_blocked_applier(&mut self) {
        self.blocks_applier = true;
    }

    /// Returns the size up to which the own log may grow, whatever the limit is. `reports` includes this node's own.
    pub fn ceiling_bytes(&mut self, bytes: JournalBytes, members: &Members, reports: &[Report]) -> u64 {
        let blocks_applier = std::mem::take(&mut self.blocks_applier);
        if bytes.all < bytes.limit {
            *self = Overdraft::default();
        } else if bytes.own >= self.ceiling_bytes && (blocks_applier || self.all_have_caught_up(members, reports)) {
            *self = Overdraft {
                ceiling_bytes: bytes.own.saturating_add(bytes.limit / STEPS_IN_LIMIT),
                ..Overdraft::default()
            };
        }
        self.ceiling_bytes
    }

    fn all_have_caught_up(&mut self, members: &Members, reports: &[Report]) -> bool {
        let report = |member: Origin| reports.iter().find(|report| report.origin == member);
        let reports: Option<Vec<&Report>> = members.origins().map(report).collect();
        let Some(reports) = reports.filter(|_| members.unnamed() == 0) else {
            return false;
        };
        let journalled = || reports.iter().map(|it| (it.origin, it.journalled)).collect();
        let awaited = self.awaited.get_or_insert_with(journalled);
        let has_applied = |report: &&Report| {
            let mut of_others = members.origins().filter(|origin| *origin != report.origin);
            of_others.all(|origin| report.applied.get(origin) >= awaited.get(origin))
        };
        reports.iter().all(has_applied)
    }
}

#[cfg(test)]
mod tests;
