//! Stable writes are dropped from the registers, and then forgotten by the progress and by the journals.

use std::collections::BTreeSet;

use synapse_engine_identity::{Origin, VersionVector};
use synapse_wal_types::Lsn;

use super::Kernel;
use crate::registers::Overflow;

/// Transactions on their way from stable to forgotten.
#[derive(Debug, Default)]
pub(super) struct Forgetting {
    candidates: Option<Candidates>,
    dropping: Option<Dropping>,
    /// Nothing after these positions is forgotten.
    kept: Option<VersionVector>,
}

/// Transactions that are forgotten once all that they saw is dropped.
#[derive(Debug)]
struct Candidates {
    unneeded: VersionVector,
    /// What every member had applied then. It covers all that these transactions saw.
    saw: VersionVector,
}

/// What was dropped from the registers at one moment, and what was applied then.
#[derive(Debug)]
struct Dropping {
    frontier: VersionVector,
    dropped: VersionVector,
    forgotten: VersionVector,
}

impl<O: Overflow> Kernel<O> {
    /// The position up to which `origin` is stable and nothing pending needs its transactions. A re-check needs its
    /// batch, and what this node wrote since the batch was decided. That includes re-checks that an in-flight
    /// transaction may still ask for. A register may need the values of a stable write.
    pub fn stable(&self, origin: Origin) -> Lsn {
        self.unneeded(origin).min(self.before_needed(origin))
    }

    /// The position before the first transaction of `origin` whose values a register may need.
    fn before_needed(&self, origin: Origin) -> Lsn {
        let before = |lsn: Lsn| Lsn(lsn.0.saturating_sub(1));
        self.registers.needed(origin).map_or(Lsn::MAX, before)
    }

    /// Drops stable writes of these origins from the registers. What is [`Self::stable`] at that moment is forgotten,
    /// and the progress says so, once capture has read in this node's own stream everything that is applied now. Until
    /// then a crash may take some of it back, and writes that had not seen the stable ones come again.
    ///
    /// `origins` are those that have a log. Past members have none any more, but rows may still have writes of theirs beside
    /// those of others.
    pub fn prune(&mut self, origins: &[Origin]) {
        let known = |origin: Origin| match origin == self.me {
            true => self.stamper.state().captured,
            false => self.frontier.get(origin),
        };
        let limit = |origin: &Origin| (*origin, self.unneeded(*origin).min(known(*origin)));
        let past = self.stability.members().past().map(|(origin, _)| origin);
        let all: Vec<Origin> = origins.iter().copied().chain(past).collect();
        let limits: VersionVector = all.iter().map(limit).collect();
        let applied = |origin: &Origin| {
            let elsewhere = self
                .stability
                .applied_elsewhere(self.me.node, *origin, &BTreeSet::new());
            let here = self.stability.applied_by(self.me.node, *origin);
            (*origin, elsewhere.min(here).min(known(*origin)))
        };
        let applied: VersionVector = all.iter().map(applied).collect();
        self.registers.prune(|origin, lsn| lsn <= limits.get(origin));
        if let Some(was) = self
            .forgetting
            .dropping
            .take_if(|was| self.stamper.applied().covers_all(&was.frontier))
        {
            let state = self.stamper.state_mut();
            state.dropped.join(&was.dropped);
            state.forgotten.join(&was.forgotten);
        }
        if self.forgetting.dropping.is_none() {
            self.forgetting.dropping = Some(Dropping {
                frontier: self.frontier.clone(),
                forgotten: match (self.forgettable(&limits, &applied), &self.forgetting.kept) {
                    (forgettable, Some(kept)) => lesser(&forgettable, kept),
                    (forgettable, None) => forgettable,
                },
                dropped: limits,
            });
        }
    }

    /// Keeps the transactions after these positions in the journals, so that a start finds them. `None` ends that.
    pub fn keep_after(&mut self, positions: Option<VersionVector>) {
        self.forgetting.kept = positions;
    }

    /// What may be forgotten when `dropped` is dropped, and every member has `applied`.
    ///
    /// *Law: a transaction is forgotten only when all that it saw is dropped.* A re-check can keep a write unstable while a
    /// later one that replaced its values is stable. A start that read only the earlier one would bring its values back.
    /// A full journal is no exception: see [`Overdraft`](crate::Overdraft).
    fn forgettable(&mut self, dropped: &VersionVector, applied: &VersionVector) -> VersionVector {
        let unneeded = |(origin, lsn): (Origin, Lsn)| {
            // Peers may have applied more of this node than its durable progress covers.
            let lsn = if origin == self.me {
                lsn.min(applied.get(origin))
            } else {
                lsn
            };
            (origin, self.before_needed(origin).min(lsn))
        };
        let unneeded: VersionVector = dropped.iter().map(unneeded).collect();
        if dropped.covers_all(applied) || mutant!(ForgottenFirst) {
            self.forgetting.candidates = None;
            return unneeded;
        }
        // Under load something is always applied and not dropped, so this waits for what was applied at one moment. A new
        // member may lower both vectors; the law holds for the lesser of each.
        let candidates = &mut self.forgetting.candidates;
        let ready = candidates.take_if(|then| dropped.covers_all(&lesser(&then.saw, applied)));
        let forgettable = ready.map(|then| lesser(&then.unneeded, &unneeded));
        candidates.get_or_insert_with(|| Candidates {
            unneeded,
            saw: applied.clone(),
        });
        forgettable.unwrap_or_default()
    }

    /// The registers were rebuilt from what journals hold beyond the forgotten part: what was dropped before is dropped
    /// again. Some of it would count otherwise, because the writes that replaced it are missing.
    pub fn drop_again(&mut self) {
        self.registers.drop_again();
    }

    /// The position up to which the journal may drop its log of `origin`. No start reads that part. No member asks for
    /// it either, not even one whose journal may lose in a crash what the member has applied.
    pub fn prunable(&self, origin: Origin) -> Lsn {
        self.forgotten
            .get(origin)
            .min(self.stability.durable_elsewhere(self.me.node, origin))
    }

    /// Whether nothing is needed any more of a member that was removed: neither its transactions in the journal nor its
    /// replication origin on the server.
    pub fn is_spent(&self, removed: Origin) -> bool {
        self.stability.members().is_past(removed) && self.forgotten.get(removed) >= self.frontier.get(removed)
    }

    /// As [`Self::stable`], but regardless of values that a register may need.
    pub(super) fn unneeded(&self, origin: Origin) -> Lsn {
        let mut limit = self.stability.stable(origin);
        let now = self.stamper.state().rechecks.iter();
        for recheck in now.chain(&self.durable_rechecks).chain(&self.unsettled) {
            if recheck.origin == origin {
                limit = limit.min(Lsn(recheck.first.0.saturating_sub(1)));
            }
            if origin == self.me {
                limit = limit.min(recheck.decided_at);
            }
        }
        if origin == self.me {
            let in_flight = self.in_flight.iter().map(|flight| flight.decided_at);
            limit = in_flight.fold(limit, Lsn::min);
        }
        limit
    }
}

fn lesser(one: &VersionVector, other: &VersionVector) -> VersionVector {
    let positions = one.iter();
    positions
        .map(|(origin, lsn)| (origin, lsn.min(other.get(origin))))
        .collect()
}
