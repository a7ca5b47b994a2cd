//! Gets a local transaction the turn and its fences from the other nodes.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use synapse_engine_cluster::{LeaseName, Round, Stage};
use synapse_engine_context::error::{AskError, Error};
use synapse_engine_context::messages::{Answer, Request};
use synapse_engine_context::schema::{Obstacle, Question, Reply, Turn};
use synapse_engine_identity::{NodeId, VersionVector};
use synapse_engine_links::peer_rpc::ask_one;
use synapse_engine_membership::Held;
use tokio::time::{Instant, sleep, timeout};

use crate::changes::Changes;
use crate::obstacle;
use crate::serve::Wanted;

/// How long a transaction waits for the turn. Nobody else waits meanwhile.
const TURN_MAX: Duration = Duration::from_secs(30);
/// How long it waits for fences and for the rows before them. Applications wait meanwhile.
const FENCE_MAX: Duration = Duration::from_secs(10);
/// A node answers within this time, if only with "later".
const ANSWER_MAX: Duration = Duration::from_secs(8);
/// How long a node may be down or unfit. That covers a restart.
pub(crate) const UNFIT_MAX: Duration = Duration::from_secs(5);

/// How much longer a request waits.
struct Patience {
    since: Instant,
    limit: Duration,
}

impl Patience {
    /// Pauses before the next attempt, or gives up.
    async fn bear(&mut self, node: NodeId, reply: Reply) -> Result<(), Obstacle> {
        let waited = self.since.elapsed();
        match reply {
            Reply::Never(obstacle) => return Err(obstacle),
            // The pause is for a node that is about to count as absent.
            Reply::Later(obstacle)
                if waited > self.limit
                    || waited > UNFIT_MAX + crate::changes::PAUSE && obstacle.code == obstacle::UNFIT =>
            {
                return Err(obstacle);
            }
            Reply::Joining if waited > self.limit => return Err(obstacle::unfit(node, "it is joining the cluster")),
            Reply::Working if self.limit == TURN_MAX => self.since = Instant::now(),
            Reply::Working if waited > self.limit => return Err(obstacle::behind(node)),
            Reply::Later(_) | Reply::Working | Reply::Joining | Reply::Done(_) | Reply::Able { .. } => {}
        }
        // Two nodes that have both claimed the turn must not stay in step.
        let pause = waited.clamp(Duration::from_millis(5), crate::changes::PAUSE);
        sleep(pause.mul_f32(rand::random_range(0.2..1.0))).await;
        Ok(())
    }
}

/// Gives up only if one holder keeps the turn for [`TURN_MAX`]. Many short changes of others are no reason to fail.
async fn while_turns_change<T>(turn: impl Future<Output = T>, epoch: impl Fn() -> Option<u64>) -> Option<T> {
    let mut turn = pin!(turn);
    loop {
        let before = epoch();
        match timeout(TURN_MAX, &mut turn).await {
            Err(_) if epoch() != before => {}
            outcome => return outcome.ok(),
        }
    }
}

impl Changes {
    pub(crate) async fn negotiate(&self, wanted: &Wanted, lease: &mut Option<Held>) -> Result<(), Obstacle> {
        if wanted.commits {
            return self.ask_to_commit(wanted).await;
        }
        let me = self.shared.me.node;
        let failed = |error: Error| obstacle::unfit(me, &error.to_string());
        if wanted.first {
            // Other nodes get their chance between two turns of this one.
            *lease = None;
            // A claim from before a restart would hold up the node that has the lease.
            self.give_up_claim(wanted.turn).await.map_err(failed)?;
            *lease = self.lease().await?;
        }
        let limit = if wanted.first { TURN_MAX } else { FENCE_MAX };
        let mut patience = Patience {
            since: Instant::now(),
            limit,
        };
        if wanted.first {
            let term = self.term_for_turn().await.map_err(failed)?;
            self.open(wanted, &mut patience).await?;
            if let Some(epoch) = term {
                self.record(wanted.turn, epoch).await.map_err(failed)?;
            }
        }
        let present = self.present(wanted.turn).await.map_err(failed)?;
        for &node in present.iter().filter(|node| **node != me && !wanted.roles.is_empty()) {
            loop {
                let reply = self.ask(node, Question::Roles(wanted.roles.clone())).await;
                if matches!(reply, Reply::Done(_)) {
                    break;
                }
                patience.bear(node, reply).await?;
            }
        }
        for node in self.shared.nodes().into_iter().filter(|_| wanted.shards) {
            self.require_shards(node).await?;
        }
        for node in self.shared.nodes().into_iter().filter(|_| wanted.children) {
            self.require(node, Question::Children).await?;
        }
        if !wanted.tables.is_empty() {
            let mut round = Round::fencing(me, present);
            while let Some((node, reply)) = self.advance(&mut round, wanted).await {
                patience.bear(node, reply).await?;
            }
        }
        Ok(())
    }

    /// Fails unless the node can have sharded tables.
    pub fn require_shards(&self, node: NodeId) -> BoxFuture<'_, Result<(), Obstacle>> {
        self.require(node, Question::Shards)
    }

    fn require(&self, node: NodeId, question: Question) -> BoxFuture<'_, Result<(), Obstacle>> {
        Box::pin(async move {
            let answer = ask_one(&self.shared, node, Request::SchemaChange(question));
            match timeout(ANSWER_MAX, answer).await {
                Ok(Ok(Answer::SchemaChange(Reply::Done(_)))) => Ok(()),
                Ok(Ok(Answer::SchemaChange(Reply::Never(obstacle)))) => Err(obstacle),
                Ok(Ok(_)) => Err(obstacle::unfit(node, "it sent an answer of the wrong kind")),
                Ok(Err(AskError::Failed { why, .. })) => Err(obstacle::no_shards(node, &why)),
                Ok(Err(AskError::Unreachable { why, .. })) => Err(obstacle::down(node, &why)),
                Err(_) => Err(obstacle::down(node, "timed out")),
            }
        })
    }

    async fn lease(&self) -> Result<Option<Held>, Obstacle> {
        let name = LeaseName::schema(self.shared.cell());
        let present = || self.membership.state().and_then(|state| state.lease(&name).cloned());
        while_turns_change(self.membership.lease(name.clone()), || Some(present()?.epoch))
            .await
            .ok_or_else(|| obstacle::taken(present().and_then(|lease| Some(lease.holder?.node))))
    }

    /// Claims the turn, and keeps the claim if no other node has one.
    async fn open(&self, wanted: &Wanted, patience: &mut Patience) -> Result<(), Obstacle> {
        let failed = |error: Error| obstacle::unfit(self.shared.me.node, &error.to_string());
        let mut absent = BTreeSet::new();
        'claim: loop {
            if !self.claim(wanted.turn).await.map_err(failed)? {
                let me = self.shared.me.node;
                patience.bear(me, Reply::Later(obstacle::taken(Some(me)))).await?;
                continue;
            }
            // The members are read after the claim: a node that joins later waits for this turn.
            let Some(mut round) = Round::opening_without(&self.shared.nodes(), &absent) else {
                let node = absent.first().copied().unwrap_or(self.shared.me.node);
                return Err(obstacle::down(node, "and the other nodes are no majority"));
            };
            while let Some((node, reply)) = self.advance(&mut round, wanted).await {
                if matches!(round.awaited(), Some((Stage::Idle, _))) {
                    self.give_up_claim(wanted.turn).await.map_err(failed)?;
                    let is_unfit = matches!(&reply, Reply::Later(it) if it.code == obstacle::UNFIT);
                    if is_unfit && self.is_away(node, patience.since).await {
                        absent.insert(node);
                    } else {
                        patience.bear(node, reply).await?;
                    }
                    continue 'claim;
                }
                patience.bear(node, reply).await?;
            }
            self.notes().away.retain(|node, _| absent.contains(node));
            return self.leave_out(wanted.turn, &absent).await.map_err(failed);
        }
    }

    /// The claim is in the database, so it lasts as long as its transaction, whatever becomes of the daemon.
    async fn claim(&self, turn: Turn) -> Result<bool, Error> {
        let sql = "UPDATE synapse.ddl_state SET claim = $1 WHERE claim = $1 OR NOT synapse.is_open(claim)";
        Ok(self.session().await?.execute(sql, &[&turn.xid]).await? == 1)
    }

    pub(crate) async fn give_up_claim(&self, turn: Turn) -> Result<(), Error> {
        let sql = "UPDATE synapse.ddl_state SET claim = NULL WHERE claim = $1";
        self.session().await?.execute(sql, &[&turn.xid]).await?;
        Ok(())
    }

    /// Takes a round as far as it goes. Returns the gravest reply that holds it up.
    async fn advance(&self, round: &mut Round, wanted: &Wanted) -> Option<(NodeId, Reply)> {
        loop {
            let (stage, nodes) = round.awaited()?;
            let question = match stage {
                Stage::Idle => Question::Idle(Some(wanted.turn)),
                Stage::Vouch(node) => match self.shared.members().origins().find(|it| it.node == node) {
                    Some(origin) => Question::Vouch(origin),
                    None => return Some((node, Reply::Never(obstacle::unsettled(node)))),
                },
                Stage::Fence => Question::Fence(wanted.turn, wanted.tables.clone()),
                Stage::CatchUp if wanted.first => Question::CatchUp(round.positions().clone()),
                Stage::CatchUp => Question::Drain(round.positions().clone()),
            };
            let replies = join_all(nodes.iter().map(|node| self.ask(*node, question.clone()))).await;
            let mut gravest = None;
            for (node, reply) in nodes.into_iter().zip(replies) {
                if let Reply::Done(last) = reply {
                    round.answered(node, stage, last);
                } else if matches!(reply, Reply::Never(_)) || matches!(gravest, None | Some((_, Reply::Working))) {
                    gravest = Some((node, reply));
                }
            }
            if gravest.is_some() {
                return gravest;
            }
        }
    }

    /// Fails unless this node has all schema changes, and none is open. No new one begins while a member joins. So a copy
    /// that is taken now is newer than all of them.
    pub fn require_quiet(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if !self.shared.schema.replicates() {
                return Ok(());
            }
            let done = |reply| match reply {
                Reply::Done(last) => Ok(last),
                Reply::Joining => Ok(None),
                Reply::Later(obstacle) | Reply::Never(obstacle) => Err(Error::TryAgain(obstacle.why)),
                Reply::Working | Reply::Able { .. } => Err(Error::TryAgain("a schema change is running".to_owned())),
            };
            let mut positions = VersionVector::new();
            for node in self.shared.nodes() {
                if let Some(last) = done(self.ask(node, Question::Idle(None)).await)? {
                    positions.advance(last.origin, last.lsn);
                }
            }
            loop {
                let reply = self
                    .ask(self.shared.me.node, Question::CatchUp(positions.clone()))
                    .await;
                let applies_rows = reply == Reply::Working && self.shared.schema.work.borrow().is_done();
                if !applies_rows && reply != Reply::Later(obstacle::behind(self.shared.me.node)) {
                    return done(reply).map(drop);
                }
            }
        })
    }

    pub(crate) async fn ask(&self, node: NodeId, question: Question) -> Reply {
        let reply = timeout(ANSWER_MAX, self.ask_patiently(node, question)).await;
        reply.unwrap_or_else(|_| Reply::Later(obstacle::down(node, "timed out")))
    }

    pub(crate) async fn ask_patiently(&self, node: NodeId, question: Question) -> Reply {
        match ask_one(&self.shared, node, Request::SchemaChange(question)).await {
            Ok(Answer::SchemaChange(reply)) => reply,
            Ok(_) => Reply::Never(obstacle::unfit(node, "it sent an answer of the wrong kind")),
            Err(AskError::Unreachable { why, .. }) => Reply::Later(obstacle::down(node, &why)),
            Err(AskError::Failed { why, .. }) => Reply::Later(obstacle::unfit(node, &why)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_change_waits_for_many_short_ones_but_not_for_one_long_one() {
        let began = Instant::now();
        let each_second = || Some(began.elapsed().as_secs());
        assert_eq!(while_turns_change(sleep(5 * TURN_MAX), each_second).await, Some(()));
        assert_eq!(while_turns_change(sleep(2 * TURN_MAX), || Some(1)).await, None);
    }
}
