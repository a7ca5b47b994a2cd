//! Gives up members that are away for so long that the journals cannot hold what they lack.
//!
//! At the journal's limit nothing more is shipped to anybody, and the servers keep their WAL until the disks are full. So
//! the others go on without a member that nobody has reached for a while, once a journal is nearly full. When it comes back
//! it is filled again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use synapse_engine_cluster::reconfiguration::may_give_up;
use synapse_engine_cluster::{Command, Reply, State};
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{NodeId, Origin};
use synapse_engine_metadata::Metadata;
use tokio::time::Instant;

use crate::membership::{LOG_TIMEOUT, Membership};
use crate::presence::Health;

/// How full this node's journal is, in percent of its limit, when members are given up.
const FULL_PERCENT: u64 = 90;

impl Membership {
    /// Notes since when members do not answer anybody.
    pub(crate) fn note_who_is_away(&self, health: &BTreeMap<NodeId, Health>) {
        let mut away = self.away.lock().expect(UNPOISONED);
        away.retain(|node, _| health.get(node) == Some(&Health::Failed));
        for (node, _) in health.iter().filter(|(_, health)| **health == Health::Failed) {
            away.entry(*node).or_insert_with(Instant::now);
        }
    }

    pub(crate) fn away_for(&self, time: Duration) -> BTreeSet<NodeId> {
        let away = self.away.lock().expect(UNPOISONED);
        let long = away.iter().filter(|(_, since)| since.elapsed() >= time);
        long.map(|(node, _)| *node).collect()
    }

    /// Members that have been away for long enough to be given up.
    fn long_away(&self, state: &State) -> Vec<Origin> {
        let away = self.away_for(self.shared.config.replication.give_up_after);
        let is_long = |member: &Origin| away.contains(&member.node);
        state.members(self.shared.cell()).origins().filter(is_long).collect()
    }

    /// Whether the journal is full mainly of what this member lacks.
    fn is_why_it_is_full(&self, member: Origin) -> bool {
        let Some(kernel) = self.shared.stream.kernel() else {
            return false;
        };
        let kernel = lock(&kernel);
        let (mut all, mut lacked) = (0, 0);
        for (origin, log) in self.shared.logs.journal.open_logs() {
            let (begin, end) = (log.begin().0, log.end().0);
            let has = kernel.stability().applied_by(member.node, origin).0.clamp(begin, end);
            all += log.bytes();
            // Positions stand for bytes: transactions of one log have about the same share of each.
            lacked += log.bytes() / 100 * (100 * (end - has)).checked_div(end - begin).unwrap_or(0);
        }
        2 * lacked >= all
    }

    /// Removes members that are away, if this node's journal is nearly full.
    pub(crate) async fn give_up(&self, log: &Metadata, state: &State) {
        let journal = &self.shared.logs.journal;
        if journal.bytes().saturating_mul(100) < journal.limit_bytes().saturating_mul(FULL_PERCENT) {
            return;
        }
        let answers = |node| node == self.shared.me.node || self.is_alive(node);
        if !may_give_up(state.members(self.shared.cell()), answers) {
            return;
        }
        let long_away = self.long_away(state).into_iter();
        for member in long_away.filter(|member| self.is_why_it_is_full(*member)) {
            match log.propose(vec![Command::GiveUp(member)], LOG_TIMEOUT).await {
                Ok(replies) if replies == [Reply::Changed] => {
                    tracing::warn!(%member, "the journal is nearly full, and this member has been unreachable for too long: it is \
                         evicted, and is resynced when it returns");
                }
                Ok(_) => {}
                Err(error) => tracing::debug!(%member, %error, "cannot evict this member"),
            }
        }
    }
}
