//! Counts which of this node's transactions a quorum has. The server lets their commits return.

use std::collections::BTreeMap;
use std::time::Duration;

use synapse_engine_cluster::succession::{half, quorum, reached_by};
use synapse_engine_cluster::terms::Certain;
use synapse_engine_identity::Origin;
use synapse_engine_replication::Monotonic;
use synapse_wal_types::Lsn;

use crate::messages::Call;
use crate::time::between;
use crate::{DISK_TIMEOUT, Error, Host, Reply, Request, Settings};

/// How far this node's stream has come on one peer, or on a quorum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reached {
    /// On disk.
    pub durable: Lsn,
    /// On disk, and applied.
    pub applied: Lsn,
}

/// What the peers have acknowledged.
#[derive(Debug, Default)]
pub struct Count {
    peers: BTreeMap<Origin, Reached>,
    held: Reached,
    /// Up to here `remote_apply` is content with what is durable.
    excused: Lsn,
    pace: Pace,
}

/// Whether the quorum keeps up with the commits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Pace {
    #[default]
    Moving,
    /// A commit waits, and nothing has moved since this moment.
    Stuck(Monotonic),
    /// Commits do not wait.
    Degraded,
}

impl Count {
    /// What a quorum has.
    #[must_use]
    pub const fn held(&self) -> Reached {
        self.held
    }

    /// Whether commits go on without a quorum.
    #[must_use]
    pub fn is_degraded(&self) -> bool {
        self.pace == Pace::Degraded
    }

    /// For how long a commit has waited while the quorum has not moved.
    #[must_use]
    pub const fn stuck_for(&self, now: Monotonic) -> Option<Duration> {
        match self.pace {
            Pace::Stuck(since) => Some(between(since, now)),
            Pace::Moving | Pace::Degraded => None,
        }
    }

    /// A peer has the stream on disk up to here.
    pub fn stored(&mut self, peer: Origin, until: Lsn) {
        self.peers.entry(peer).or_default().durable = until;
    }

    /// A peer has applied the stream up to here.
    pub fn applied(&mut self, peer: Origin, until: Lsn) {
        self.peers.entry(peer).or_default().applied = until;
    }

    /// Lets the commits that are durable return without `remote_apply`, to end a deadlock between nodes.
    pub const fn excuse(&mut self, until: Lsn) {
        self.excused = until;
    }

    /// A tick has passed. `before` is what the quorum had then, and `last` the commit that was waiting for it, if any may.
    pub fn watch(&mut self, before: Reached, last: Option<Lsn>, settings: &Settings, now: Monotonic) {
        let awaited = |at: Reached| {
            if settings.awaits_applied {
                at.applied
            } else {
                at.durable
            }
        };
        let waits = last.is_some_and(|last| awaited(self.held) < last);
        let is_too_long = |since| settings.degrade_after.is_some_and(|limit| between(since, now) >= limit);
        let pace = match self.pace {
            _ if !waits => Pace::Moving,
            Pace::Degraded => Pace::Degraded,
            _ if awaited(self.held) != awaited(before) => Pace::Moving,
            Pace::Stuck(since) if is_too_long(since) => Pace::Degraded,
            Pace::Stuck(since) => Pace::Stuck(since),
            Pace::Moving => Pace::Stuck(now),
        };
        match (self.is_degraded(), pace == Pace::Degraded) {
            (false, true) => tracing::warn!("commits no longer wait for a quorum: quorum-degrade-after has passed"),
            (true, false) => tracing::info!("commits wait for a quorum again"),
            (false, false) | (true, true) => {}
        }
        self.pace = pace;
    }

    /// Returns up to where commits may return.
    fn settle(&mut self, size: usize) -> Reached {
        // This node's own server has flushed all that capture reads.
        let reached = |of: fn(&Reached) -> Lsn| {
            reached_by(self.peers.values().map(of).chain([Lsn::MAX]), size).unwrap_or_default()
        };
        let (durable, applied) = (reached(|it| it.durable), reached(|it| it.applied));
        self.held = Reached {
            durable,
            applied: applied.max(self.excused).min(durable),
        };
        match self.pace {
            Pace::Moving | Pace::Stuck(_) => self.held,
            Pace::Degraded => Reached {
                durable: Lsn::MAX,
                applied: Lsn::MAX,
            },
        }
    }
}

/// How many nodes make a quorum now. The snapshot of a joining node waits for open commits, so these do not wait for it.
pub fn size(host: &impl Host) -> usize {
    let members = host.members().count();
    let filled = members.saturating_sub(host.joining());
    quorum(filled, host.drained(), host.settings().quorum_size).max(half(members))
}

/// Asks a peer to store this node's stream. Returns how far it has.
///
/// # Errors
/// When the peer does not answer.
pub async fn ask(host: &impl Host, peer: Origin, until: Lsn) -> Result<Lsn, Error> {
    Call(Request::Hold(until), DISK_TIMEOUT, Reply::held)
        .to(host, peer)
        .await
}

/// Changes the count, and releases the commits that a quorum has.
pub fn count(host: &impl Host, change: impl FnOnce(&mut Count)) {
    let members = host.members();
    // No successor asks a removed node, so its own copy does not count.
    let size = size(host) + usize::from(!members.contains(host.me()));
    let memory = &mut *host.memory().lock();
    change(&mut memory.count);
    memory.count.peers.retain(|peer, _| members.contains(*peer));
    let (told, until) = (memory.count.settle(size), memory.count.held.durable);
    // After a start only the metadata log tells whether this node was sealed.
    let current = host.own_term().map(|term| term.epoch);
    let current = current.filter(|epoch| [memory.epoch(), memory.seen.0] == [*epoch; 2]);
    host.release(told, until, current.map(|epoch| Certain { epoch, until }));
}

#[cfg(test)]
mod tests;
