//! Clients of the endpoints. They reach every node, also one that is cut off from its peers.

use std::collections::VecDeque;

use synapse_engine_failover::{Fence, Journal};
use synapse_engine_identity::{TxnId, VersionVector};
use synapse_wal_types::Lsn;

use super::process::Daemon;
use crate::failover::{Law as WriterLaw, Mutant};
use crate::policies;
use crate::postgres::{Durability, SessionId, Statement, Tag};
use crate::schedule::Micros;
use crate::violation::Law;
use crate::world::{Event, World};

/// The typical pause between two transactions of a client.
const THINKS: Micros = 4_000;
/// How often a client looks whether its node has become the writer.
const POLL_INTERVAL: Micros = 15_000;
/// A client that finds no writer on its node writes there directly once in so many times, in a run with conflicts.
const DIRECT_ONE_IN: u64 = 20;

impl World {
    /// Sends a client's next statement, as far as the writer's fence lets it.
    pub(crate) fn client_goes_on(&mut self, node: usize, app: usize, session: SessionId) {
        if self.nodes[node].apps[app].script.is_empty() && !self.begin_transaction(node, app) {
            return self.schedule.after(POLL_INTERVAL, Event::App { node, app });
        }
        let state = &mut self.nodes[node].apps[app];
        match &state.fence {
            Some(fence) if fence.is_shut() => state.script = VecDeque::from([Statement::Rollback]),
            Some(fence) if !fence.is_held() => return self.schedule.after(1_000, Event::App { node, app }),
            Some(_) | None => {}
        }
        if let Some(statement) = state.script.pop_front() {
            self.submit(node, session, statement);
        }
    }

    fn begin_transaction(&mut self, node: usize, app: usize) -> bool {
        if self.joined.transactions_left == 0 || self.steward.pauses(node) || self.steward.drains(node) {
            return false;
        }
        let (writer, n) = (self.writer(node), &mut self.nodes[node]);
        let may_bypass = self.joined.has_conflicts && n.terms.own.is_none() && !self.calm;
        let fence = n.process.fence.clone().filter(|fence| fence.enter());
        let script = if let Some(fence) = fence {
            n.apps[app].fence = Some(fence);
            through_endpoint(writer.transaction(&mut self.rng, &mut self.fresh))
        } else if !may_bypass || !self.rng.one_in(DIRECT_ONE_IN) {
            return false;
        } else if (node, app) == (0, 0) && self.policy_one_in.is_some() {
            self.epoch += 1;
            // No conflict waits for a person: a full journal would keep the answer back.
            let table = policies::TABLES[self.rng.index(policies::TABLES.len())];
            writer.policy(self.epoch, Some(table), &mut self.rng)
        } else {
            self.report.add("writes past the writer", 1);
            writer.transaction(&mut self.rng, &mut self.fresh)
        };
        n.apps[app].script = script;
        // At the end only what is acknowledged counts.
        self.joined.transactions_left -= u64::from(!self.calm);
        true
    }

    /// A client's transaction has ended, with this commit record.
    pub(crate) fn client_is_done(&mut self, node: usize, app: usize, committed: Option<Lsn>) {
        let n = &mut self.nodes[node];
        let is_told = n.apps[app].fence.take().is_some_and(|fence| fence.leave());
        let commit = committed.map(|end| n.server.wal.commit_at(end));
        if let Some(commit) = commit.filter(|commit| is_told && commit.publishes()) {
            let (origin, lsn) = (n.origin, commit.end);
            self.joined.history.acknowledge(TxnId { origin, lsn });
            self.joined.transactions_left = self.joined.transactions_left.saturating_sub(self.calm.into());
        }
        let delay = self.rng.latency(if self.calm { 500 } else { THINKS });
        self.schedule.after(delay, Event::App { node, app });
    }

    /// `applied`, with what removed nodes have left once every member has it.
    fn with_past(&self, mut applied: VersionVector) -> VersionVector {
        applied.join(&self.metadata.members().past().collect());
        applied
    }

    /// A reader keeps its session for as long as the node lets it.
    fn serve_reader(&mut self, node: usize) {
        let n = &mut self.nodes[node];
        n.process.has_reader |= n.process.streamed == Some(n.life) && !n.is_in_doubt();
        let commits = n
            .server
            .wal
            .commits()
            .iter()
            .rev()
            .filter(|_| n.process.has_reader && n.terms.own.is_some());
        let mut visible =
            commits.filter(|commit| commit.tag == Some(Tag::Provisional) && n.server.xacts.is_local(commit.xid));
        let last = visible.next().map(|commit| TxnId {
            origin: n.origin,
            lsn: commit.end,
        });
        if let Some(txn) = last.filter(|txn| !n.terms.voided.contains(txn)) {
            self.joined.history.read(txn);
        }
    }
}

/// An endpoint makes each commit wait for a quorum, and marks those that can be undone.
fn through_endpoint(mut script: VecDeque<Statement>) -> VecDeque<Statement> {
    if script
        .pop_back_if(|last| matches!(last, Statement::Commit(_)))
        .is_some()
    {
        // No undo takes these back: their node would have to be copied again.
        let is_final = |statement: &Statement| {
            matches!(
                statement,
                Statement::Truncate { .. }
                    | Statement::Delete {
                        table: crate::postgres::Table::Displaced,
                        ..
                    }
            )
        };
        let is_provisional = !script.iter().any(is_final);
        script.extend(is_provisional.then_some(Statement::Tag(Tag::Provisional)));
        script.push_back(Statement::Commit(Durability::Quorum));
    }
    script
}

impl Daemon {
    /// Tells the endpoints of this node's fence, and checks what their clients would get from it.
    pub(super) fn serve_clients(&self) {
        let (memory, applied) = (self.memory.lock(), self.applied());
        let world = &mut *self.cluster.world();
        world.nodes[self.at].process.fence = memory.fence().cloned();
        world.serve_reader(self.at);
        let Some(fence) = memory.fence() else { return };
        let (inherited, applied) = (world.with_past(memory.inherited().clone()), world.with_past(applied));
        let tells_position = !memory.has_lapsed() || world.has(Mutant::PositionWithoutLease);
        let is_running = world.nodes[self.at]
            .daemon
            .as_ref()
            .is_some_and(|it| it.phase == crate::node::Phase::Running);
        let writers = world
            .present()
            .filter(|(_, n)| n.process.fence.as_ref().is_some_and(Fence::is_held))
            .count();
        let history = &mut world.joined.history;
        if fence.is_held() {
            history.begin(memory.epoch(), &inherited);
        }
        history.require(WriterLaw::OneWriter, writers <= 1);
        let is_current = applied.covers_all(&history.acknowledged);
        history.require(WriterLaw::NoReadIsStale, is_current || !tells_position || !is_running);
        if let Some(law) = history.broken() {
            let what = format!(
                "{} has {applied}, and {} is acknowledged",
                self.origin, history.acknowledged
            );
            world.violate(Law::Writer(law), what);
        }
    }
}
