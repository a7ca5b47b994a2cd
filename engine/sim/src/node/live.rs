//! Starts, crashes and restarts of the engine and of the server.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use synapse_engine_change::Block;
use synapse_engine_identity::{Hlc, VersionVector};
use synapse_engine_plan::{Found, Journalled, Mapping, Path, PolicySet, Tables, writes_of};
use synapse_engine_replication::{Barrier, Kernel, Limits, MemoryOverflow, Monotonic, Policies, Progress};
use synapse_wal_types::Lsn;

use super::{Again, Daemon, Node, Owner, Phase};
use crate::catalog::table_id;
use crate::joined::Process;
use crate::laws;
use crate::policies;
use crate::postgres::{Durability, Kind, Roident, SessionId, Statement, Table};
use crate::violation::Law;
use crate::world::{Event, World};

/// The default of the daemon's configuration.
const CLOCK_SKEW_MAX_MICROS: u64 = 5_000_000;

impl World {
    /// The number of an origin on every server; 0 means local.
    pub(crate) fn roident(&self, origin: synapse_engine_identity::Origin) -> Roident {
        Roident::try_from(self.index_of(origin) + 1).expect("a handful of nodes")
    }

    /// Starts the engine, or reconnects it to its server: the start sequence up to its barrier.
    pub(crate) fn engine_up(&mut self, node: usize) {
        if self.start_process(node) {
            self.start_kernel(node);
        }
    }

    fn start_kernel(&mut self, node: usize) {
        if self.nodes[node].daemon.is_some() || !self.nodes[node].server_up || self.nodes[node].gone {
            return;
        }
        if !self.nodes[node].orphans.is_empty() {
            // Error 55006: the old backend still holds the origin.
            let delay = self.rng.between(200, 2_000);
            self.schedule.after(delay, Event::EngineUp { node });
            return;
        }
        let frontier = self.frontier(node);
        let whole = self.journal_covers(node);
        let registers_max = self.options.registers_max;
        let n = &mut self.nodes[node];
        n.run += 1;
        let run = n.run;
        let progress = n.disk.log(n.origin).last_progress(false).cloned().unwrap_or_default();
        let confirmed = n.server.slot.confirmed();
        let limits = Limits {
            clock_skew_max_micros: CLOCK_SKEW_MAX_MICROS,
            registers_max,
        };
        let overflow = MemoryOverflow::default();
        let mut kernel = Kernel::new(
            n.origin,
            Arc::clone(&n.members),
            limits,
            progress.clone(),
            frontier,
            overflow,
        );
        let again = self.remember_journals(node, &progress, &mut kernel);
        for contention in self.all_contentions(node) {
            kernel.contention(&contention);
        }
        let n = &mut self.nodes[node];
        let [apply, barrier, mender] = n.connect();
        n.daemon = Some(Daemon {
            phase: Phase::Reading(0),
            kernel,
            migrated: n.server.migrated,
            again_at: 0,
            sent: n.server.start_sending(confirmed),
            read_until: Lsn::MAX,
            apply,
            barrier,
            mender,
            mending: None,
            again,
            job: None,
            kept: BTreeMap::new(),
            next_barrier: 1 + u64::from(run) * 1_000_000,
            next_ask: 1 + u64::from(run) * 1_000_000,
            syncing: false,
            full: false,
            unfinished: BTreeMap::new(),
            stamped: None,
            rechecked: Vec::new(),
            merge_max: 4,
            path: Path::Set,
            read_first: None,
        });
        self.trace(node, || format!("engine up from {progress:?}"));
        self.begin_reading(node, whole);
        self.begin_work(node, run);
    }

    /// `whole`: whether the journals hold all that the registers are rebuilt from.
    fn begin_reading(&mut self, node: usize, whole: bool) {
        let barrier = self.emit_barrier(node);
        let now = Monotonic(self.now());
        let clock = self.clock(node);
        if let Some(daemon) = self.daemon(node) {
            daemon.phase = if whole { Phase::Reading(barrier) } else { Phase::Lacking };
            daemon.kernel.own_clock(clock, now);
        }
        if !whole {
            self.report.add("journals that lacked", 1);
        }
    }

    fn begin_work(&mut self, node: usize, run: u32) {
        self.schedule.after(1, Event::Capture { node, run });
        self.schedule.after(2, Event::Tick { node, run });
        self.schedule.after(3, Event::Work { node, run });
        self.schedule.after(4, Event::Mend { node, run });
        for peer in 0..self.nodes.len() {
            self.schedule.after(1, Event::LinkUp { from: peer, to: node });
            self.schedule.after(1, Event::LinkUp { from: node, to: peer });
        }
    }

    /// Rebuilds the registers from the journals. Returns the rows whose values are to be sent again, because a crash
    /// may have come before that.
    fn remember_journals(&mut self, node: usize, progress: &Progress, kernel: &mut Kernel<MemoryOverflow>) -> Again {
        for PolicySet { epoch, table, rules } in self.known_policies(node) {
            kernel.learn(epoch, table, rules);
        }
        let mut found = Found::default();
        for block in self.journalled(node, &progress.forgotten, &kernel.known()) {
            let stamp = block.stamp(0);
            for write in self.writes(node, &block, kernel.policies()) {
                match write {
                    Noted::Write(write) => kernel.remember_write(&stamp, &write),
                    Noted::Truncate(table) => kernel.remember_truncate(&stamp, table),
                    Noted::Settle(table) => kernel.registers_mut().settle(table),
                }
            }
            self.visit(node, &block, |journalled| found.note(kernel, journalled));
        }
        let again = self.found_again(node, kernel, found);
        kernel.drop_again();
        again
    }

    /// The policies that are visible or in a journal. A policy that capture has read may not be visible yet.
    fn known_policies(&self, node: usize) -> Vec<PolicySet> {
        let visible = self.nodes[node].server.rows(Table::Policies);
        let logs = self.nodes[node].disk.logs.values();
        let blocks = logs.flat_map(crate::disk::Log::blocks);
        let read = blocks
            .flat_map(|block| block.changes_of(0))
            .filter_map(|change| policies::of_change(&change));
        visible.iter().map(policies::of_row).chain(read).collect()
    }

    pub(super) fn learn_from_journals(&mut self, node: usize) {
        let known = self.known_policies(node);
        let Some(daemon) = self.daemon(node) else { return };
        for PolicySet { epoch, table, rules } in known {
            daemon.kernel.learn(epoch, table, rules);
        }
    }

    /// Whether the journal holds everything that is applied.
    fn journal_covers(&self, node: usize) -> bool {
        let disk = &self.nodes[node].disk;
        self.frontier(node)
            .iter()
            .all(|(origin, applied)| disk.end(origin) >= applied)
    }

    /// The journal lacks transactions that are applied. Once it is complete, the engine starts again.
    pub(crate) fn lack(&mut self, node: usize) {
        if self.journal_covers(node) {
            self.rebuild(node);
        } else {
            let run = self.nodes[node].run;
            let delay = self.rng.latency(3_000);
            self.schedule.after(delay, Event::Tick { node, run });
        }
    }

    /// Starts capture and the applier again, with new registers.
    pub(crate) fn rebuild(&mut self, node: usize) {
        self.cut_links(node);
        self.drop_daemon(node);
        self.schedule.after(1, Event::EngineUp { node });
    }

    /// How far the server has committed each origin's transactions, as read in the origins' own sessions.
    pub(crate) fn frontier(&self, node: usize) -> VersionVector {
        let progress = |other: &super::Node| {
            let roident = self.roident(other.origin);
            (
                other.origin,
                self.nodes[node]
                    .server
                    .origins
                    .get(&roident)
                    .copied()
                    .unwrap_or(Lsn::ZERO),
            )
        };
        self.nodes.iter().map(progress).collect()
    }

    /// The transactions in the journals after some positions and up to others, in order of time.
    pub(crate) fn journalled(&self, node: usize, after: &VersionVector, up_to: &VersionVector) -> Vec<Rc<Block>> {
        let n = &self.nodes[node];
        let is_meant = |block: &&Rc<Block>| {
            let (origin, lsn) = (block.origin, block.transactions[0].lsn);
            after.get(origin) < lsn && lsn <= up_to.get(origin)
        };
        let blocks = n.disk.logs.values().flat_map(crate::disk::Log::blocks).filter(is_meant);
        let mut found: Vec<Rc<Block>> = blocks.map(|block| n.terms.effective(block)).collect();
        found.sort_by_key(|block| (block.transactions[0].hlc, block.origin, block.transactions[0].lsn));
        found
    }

    /// Visits each change of a transaction that has taken effect here.
    pub(crate) fn visit(&self, node: usize, block: &Block, mut visit: impl FnMut(Journalled<'_>)) {
        let (stamp, is_resent) = (&block.stamp(0), block.transactions[0].resends());
        for change in block.changes_of(0).chain(block.resent_by(0)) {
            let Some(table) = self.catalog(node).find(change.relation()) else {
                continue;
            };
            let mapping = &Mapping::of_applied(change.relation(), &table).expect("all nodes have the same tables");
            visit(Journalled {
                stamp,
                mapping,
                change: &change,
                is_resent,
            });
        }
    }

    /// The writes of a transaction of this node, or of one that it has applied.
    pub(crate) fn writes(&self, node: usize, block: &Block, policies: &Policies) -> Vec<Noted> {
        let mut noted = Vec::new();
        let epoch = block.stamp(0).epoch;
        for change in block.changes_of(0) {
            let Some(table) = self.catalog(node).find(change.relation()) else {
                continue;
            };
            if let synapse_engine_change::Change::Truncate { .. } = change {
                noted.push(Noted::Truncate(table.id));
                continue;
            }
            noted.extend((table.id == table_id(Table::Changes)).then_some(Noted::Settle(table_id(Table::Grown))));
            let mapping = Mapping::of_applied(change.relation(), &table).expect("all nodes have the same tables");
            let writes = writes_of(&mapping, &change, policies.at(table.id, epoch));
            noted.extend(writes.into_iter().flatten().map(Noted::Write));
        }
        noted
    }

    pub(crate) fn clock(&self, node: usize) -> Hlc {
        let clock = self.nodes[node].server.clock(self.now());
        Hlc(u64::try_from(clock.0).unwrap_or_default())
    }

    /// Commits a barrier on the side session.
    pub(crate) fn emit_barrier(&mut self, node: usize) -> u64 {
        let Some(daemon) = self.daemon(node) else { return 0 };
        let id = daemon.next_barrier;
        daemon.next_barrier += 1;
        let (session, run) = (daemon.barrier, self.nodes[node].run);
        self.report.add("barriers", 1);
        let statements = [
            Statement::Begin,
            Statement::Message {
                stem: Barrier::stem(id),
            },
            Statement::Commit(Durability::Flushed),
        ];
        self.nodes[node].barrier_script.extend(statements);
        self.next_barrier_statement(node, session);
        let patience = self.rng.between(60_000, 200_000);
        self.schedule
            .after(patience, Event::BarrierTimeout { node, run, barrier: id });
        id
    }

    fn next_barrier_statement(&mut self, node: usize, session: SessionId) {
        let n = &mut self.nodes[node];
        if n.server.session(session).running.is_none()
            && let Some(statement) = n.barrier_script.pop_front()
        {
            self.submit(node, session, statement);
        }
    }

    pub(crate) fn barrier_answered(
        &mut self,
        node: usize,
        result: Result<crate::postgres::Answer, crate::postgres::SqlState>,
    ) {
        let Some(session) = self.daemon(node).map(|daemon| daemon.barrier) else {
            return;
        };
        if result.is_err() {
            self.nodes[node].barrier_script.push_front(Statement::Rollback);
        }
        self.next_barrier_statement(node, session);
    }

    /// Submits a statement and schedules its start.
    pub(crate) fn submit(&mut self, node: usize, session: SessionId, statement: Statement) {
        self.trace(node, || format!("{session:?} {statement:?}"));
        let n = &mut self.nodes[node];
        n.statements += 1;
        n.server.submit(session, statement);
        let life = n.life;
        let typical = match n.owners.get(&session) {
            Some(Owner::Mender) if !self.calm => self.options.mender_micros.unwrap_or(n.apply_typical),
            Some(Owner::Apply | Owner::Mender) => n.apply_typical,
            Some(Owner::App(_) | Owner::Barrier | Owner::Task | Owner::Gone) | None => 40,
        };
        let delay = self.rng.latency(typical);
        self.schedule.after(delay, Event::Session { node, life, session });
    }

    /// Kills the engine's process.
    pub(crate) fn engine_crash(&mut self, node: usize) {
        if !self.end_process(node) && self.nodes[node].daemon.is_none() {
            return;
        }
        self.report.add("engine crashes", 1);
        self.trace(node, || "ENGINE CRASH".to_owned());
        self.cut_links(node);
        self.drop_daemon(node);
        self.nodes[node].process = Process::default();
        self.lose_power(node);
        let delay = self.rng.latency(5_000);
        self.schedule.after(delay, Event::EngineUp { node });
    }

    /// Drops the engine's state. Its sessions live on until the server notices.
    fn drop_daemon(&mut self, node: usize) {
        let n = &mut self.nodes[node];
        n.run += 1;
        n.barrier_script.clear();
        self.joined.end_applier(node);
        let Some(daemon) = n.daemon.take() else { return };
        n.process.resends = daemon.again.resends;
        let life = n.life;
        for session in [daemon.apply, daemon.barrier, daemon.mender] {
            if n.server.sessions.contains_key(&session) {
                n.owners.insert(session, Owner::Gone);
                n.orphans.push(session);
                let delay = self.rng.latency(500);
                self.schedule.after(delay, Event::Orphan { node, life, session });
            } else {
                n.owners.remove(&session);
            }
        }
    }

    pub(crate) fn orphan_ends(&mut self, node: usize, session: SessionId) {
        let n = &mut self.nodes[node];
        if n.orphans.contains(&session) {
            n.orphans.retain(|orphan| *orphan != session);
            n.owners.remove(&session);
            n.server.disconnect(session);
            self.after_server(node);
        }
    }

    /// Crashes the server. The engine loses capture's connection, and with it everything that is not in its journal.
    pub(crate) fn server_crash(&mut self, node: usize) {
        if !self.nodes[node].server_up {
            return;
        }
        let forgotten = self.nodes[node].server.crash();
        let told = laws::what_is_told_stays(&self.nodes[node], &forgotten);
        let forgotten = forgotten.len();
        if let Err(what) = told {
            self.violate(Law::WhatIsToldStays, what);
        }
        self.report.add("server crashes", 1);
        self.trace(node, || format!("SERVER CRASH, {forgotten} commits forgotten"));
        self.report.add("commits forgotten", forgotten);
        let n = &mut self.nodes[node];
        n.server_up = false;
        n.life += 1;
        n.owners.clear();
        n.orphans.clear();
        n.answers.clear();
        for app in &mut n.apps {
            app.session = None;
            app.script.clear();
            app.fence.take().inspect(|fence| _ = fence.leave());
        }
        self.lose_server(node);
        self.cut_links(node);
        self.drop_daemon(node);
        let delay = self.rng.latency(5_000);
        self.schedule.after(delay, Event::ServerUp { node });
    }

    pub(crate) fn server_up(&mut self, node: usize) {
        if self.nodes[node].gone {
            return;
        }
        if let Some(delay) = self.nodes[node].down_until.server.checked_sub(self.now() + 1) {
            return self.schedule.after(delay + 1, Event::ServerUp { node });
        }
        self.nodes[node].server_up = true;
        for app in 0..self.nodes[node].apps.len() {
            let delay = self.rng.latency(500);
            self.schedule.after(delay, Event::App { node, app });
        }
        let delay = self.rng.latency(500);
        self.schedule.after(delay, Event::EngineUp { node });
    }
}

impl Node {
    /// Opens the sessions of an engine: for applying, for barriers, and for mending.
    fn connect(&mut self) -> [SessionId; 3] {
        let kinds = [
            (Kind::Apply, Owner::Apply),
            (Kind::Barrier, Owner::Barrier),
            (Kind::Mender, Owner::Mender),
        ];
        kinds.map(|(kind, owner)| {
            let session = self.server.connect(kind);
            self.owners.insert(session, owner);
            session
        })
    }
}

/// A write or truncate of a journalled transaction.
#[derive(Clone, Debug)]
pub(crate) enum Noted {
    Write(synapse_engine_identity::Write),
    Truncate(synapse_engine_identity::TableId),
    /// A schema change makes all earlier writes of its table stable.
    Settle(synapse_engine_identity::TableId),
}
