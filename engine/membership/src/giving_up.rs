//! Gives up members that are away for so long that the journals cannot hold what they lack.
//!
//! At the journal's limit nothing more is shipped to anybody, and the servers keep their WAL until the disks are full. So
//! the others go on without a member that nobody has reached for a while, once a journal is nearly full. When it comes back
//! it is filled again. An operator can do the same earlier, so that the schema may change without it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_cluster::reconfiguration::may_give_up;
use synapse_engine_cluster::{Command, Reply, State};
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{NodeId, Origin};
use synapse_engine_metadata::Metadata;
use tokio::time::Instant;

use crate::membership::{LOG_TIMEOUT, Membership};
use crate::presence::Health;
use crate::removing::{NOT_AGREED, NotChanged, stopping};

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

    /// These members, if they may be evicted now.
    ///
    /// # Errors
    /// [`NotChanged`].
    pub fn evictable(&self, nodes: &BTreeSet<NodeId>) -> Result<Vec<Origin>, NotChanged> {
        let state = self.state().ok_or_else(|| NotChanged::Refused(NOT_AGREED.to_owned()))?;
        let (away, answers) = (self.away_for(Duration::ZERO), |node| {
            node == self.shared.me.node || self.is_alive(node)
        });
        for node in nodes.iter().copied() {
            let cell = state.cell_of(node).ok_or(NotChanged::Unknown(node))?;
            // Only a successor can tell which of a writer's last commits stand.
            let writers = [self.writer_of(cell), state.terms(cell).open().map(|it| it.writer)];
            let why = if !away.contains(&node) {
                format!(
                    "{node} does not count as failed; hint: if it has only just failed, try again in a few seconds. Only a \
                     node that runs needs `synapsectl node remove`"
                )
            } else if !may_give_up(state.members(cell), answers) {
                format!(
                    "no majority of cell {cell} answers, so {node} may have commits that the others lack; hint: if it is lost \
                     for good, run `synapsectl node remove`"
                )
            } else if writers.iter().flatten().any(|it| it.node == node) {
                format!(
                    "{node} is still the writer of cell {cell}; hint: try again when `synapsectl status` shows its successor"
                )
            } else {
                continue;
            };
            return Err(NotChanged::Refused(why));
        }
        Ok(state.origins().filter(|it| nodes.contains(&it.node)).collect())
    }

    /// Gives up members that are away, however empty the journals are.
    ///
    /// # Errors
    /// [`NotChanged`].
    pub fn evict<'a>(&'a self, nodes: &'a BTreeSet<NodeId>) -> BoxFuture<'a, Result<(), NotChanged>> {
        Box::pin(async move {
            let log = self.open_log().ok_or_else(stopping)?;
            log.read(LOG_TIMEOUT).await?;
            let commands = self.evictable(nodes)?.into_iter().map(Command::GiveUp);
            let replies = log.propose(commands.collect(), LOG_TIMEOUT).await?;
            let refusal = replies.into_iter().find_map(Reply::refusal);
            refusal.map_or(Ok(()), |refusal| Err(refusal.into()))
        })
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
