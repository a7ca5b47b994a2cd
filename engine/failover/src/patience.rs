//! How long a member waits for a silent writer. This is the law **load causes no failover**.
//!
//! A failover helps only if the writer has failed. On an overloaded cluster it makes commits void, and the next writer gets
//! their retries as well. So a member waits longer than `failover-after` when it has seen signs of load:
//!
//! - Time in which the member itself did not run is no silence of the writer.
//! - After a late renewal it waits for four times that gap.
//! - After a failover that had no other cause than silence it waits twice as long.
//!
//! A closed link is evidence of a failure, and overrules all three. No law of safety depends on this wait: it delays a vote,
//! and extends no grant.

use std::time::Duration;

use synapse_engine_identity::Origin;
use synapse_engine_replication::Monotonic;

use crate::time::{GIVE_UP, between};
use crate::{Host, Settings};

/// Delays under load have a long tail, so the next gap may be a multiple of the longest so far.
const GAP_FACTOR: u32 = 4;
/// A longer wait is halved after so many times `failover-after` without a new reason.
const CALM: u32 = 30;

/// What a member has seen of the writer's pace, and of its own.
#[derive(Debug)]
pub(crate) struct Patience {
    /// When this node was last known to run.
    looked: Monotonic,
    last: Option<Renewal>,
    /// The wait that the last sign of load has asked for, and when that was.
    raised: (Duration, Monotonic),
}

/// The writer's last renewal.
#[derive(Clone, Copy, Debug)]
struct Renewal {
    holder: Origin,
    epoch: u64,
    at: Monotonic,
    /// For how long this node has not run since.
    paused: Duration,
    has_lost_link: bool,
}

/// Runs for ever, and notices this node's own pauses and the end of the writer's link.
pub(crate) async fn watch(host: &impl Host) {
    loop {
        let holder = host.memory().lock().patience.last.map(|last| last.holder);
        let lost = holder.filter(|holder| !host.is_linked(*holder));
        host.memory().lock().patience.look(host.now(), &host.settings(), lost);
        host.sleep(host.settings().tick()).await;
    }
}

impl Patience {
    pub(crate) const fn new(now: Monotonic) -> Self {
        Patience {
            looked: now,
            last: None,
            raised: (Duration::ZERO, now),
        }
    }

    /// `lost` is the holder, if there is no link to it.
    fn look(&mut self, now: Monotonic, settings: &Settings, lost: Option<Origin>) {
        let late = self.late(now, settings);
        self.looked = now;
        if let Some(last) = &mut self.last {
            last.paused += late.min(between(last.at, now));
            last.has_lost_link |= lost == Some(last.holder);
        }
    }

    /// How long the next look is overdue. A timer is always a little late.
    fn late(&self, now: Monotonic, settings: &Settings) -> Duration {
        between(self.looked, now).saturating_sub(2 * settings.tick())
    }

    /// The holder of the latest epoch has renewed the lease, or has just got it.
    pub(crate) fn hear(&mut self, holder: Origin, epoch: u64, now: Monotonic, settings: &Settings) {
        if let Some(last) = self.last.filter(|last| !last.has_lost_link) {
            let gap = between(last.at, now);
            if last.epoch == epoch {
                self.raise(gap * GAP_FACTOR, now, settings);
            } else if gap >= settings.failover_after {
                self.raise(self.wait(now, settings) * 2, now, settings);
            }
        }
        self.last = Some(Renewal {
            holder,
            epoch,
            at: now,
            paused: Duration::ZERO,
            has_lost_link: false,
        });
    }

    /// This holder has given the lease up.
    pub(crate) fn resign(&mut self, holder: Origin) {
        self.last.take_if(|last| last.holder == holder);
    }

    fn raise(&mut self, wait: Duration, now: Monotonic, settings: &Settings) {
        let wait = wait.min(settings.failover_after * GIVE_UP);
        if wait >= self.wait(now, settings) {
            self.raised = (wait, now);
        }
    }

    /// After this silence a writer is replaced.
    pub(crate) fn wait(&self, now: Monotonic, settings: &Settings) -> Duration {
        let (wait, since) = self.raised;
        let halvings = between(since, now).as_micros() / (settings.failover_after * CALM).as_micros();
        (wait / (1 << halvings.min(u128::from(GIVE_UP)))).max(settings.failover_after)
    }

    /// Whether the writer may merely be slow, although its renewal is over.
    pub(crate) fn holds_on(&self, now: Monotonic, settings: &Settings) -> bool {
        self.last.is_some_and(|last| {
            let silence = between(last.at, now).saturating_sub(last.paused + self.late(now, settings));
            !last.has_lost_link && silence < self.wait(now, settings)
        })
    }
}

#[cfg(test)]
mod tests;
