//! The simulated world: nodes, links, and the events.

mod begin;
mod nodes;

use std::collections::BTreeMap;

use synapse_engine_cluster::Command;
use synapse_engine_identity::{Origin, Stamp, TxnId};

use crate::app::Writer;
use crate::catalog::Catalog;
use crate::joined::Joined;
use crate::laws;
use crate::leases::Leases;
use crate::metadata::Metadata;
use crate::network::{Link, Message};
use crate::node::{Daemon, Node, Owner, Question, Rule};
use crate::options::{Options, Report};
use crate::postgres::{Migrated, OnDelete, Relations, SessionId, SqlState, Step, Table};
use crate::rng::Rng;
use crate::schedule::{Micros, Schedule};
use crate::steward::{Steward, Ways};
use crate::violation::{Law, Violation};
use begin::{node, nodes, rule};
use synapse_engine_plan::search::Reply;

/// An event.
#[derive(Debug)]
pub(crate) enum Event {
    /// A session's statement continues.
    Session {
        node: usize,
        life: u32,
        session: SessionId,
    },
    /// The log is flushed up to the position that was inserted when the flush was requested.
    Flush {
        node: usize,
        life: u32,
    },
    /// The walwriter runs.
    WalWriter {
        node: usize,
    },
    /// A session has waited for long. It may be deadlocked, or run into its timeout.
    Patience {
        node: usize,
        life: u32,
        session: SessionId,
        statement: u64,
        timeout: bool,
    },
    App {
        node: usize,
        app: usize,
    },
    /// The walsender may have something to send.
    Capture {
        node: usize,
        run: u32,
    },
    /// Sends heartbeats and confirmations, and prunes.
    Tick {
        node: usize,
        run: u32,
    },
    /// An fsync of the journals has ended that began when the logs had these lengths.
    Synced {
        node: usize,
        run: u32,
        lens: Vec<(Origin, usize)>,
    },
    /// The applier looks for work.
    Work {
        node: usize,
        run: u32,
    },
    /// The mender looks for something to mend.
    Mend {
        node: usize,
        run: u32,
    },
    BarrierTimeout {
        node: usize,
        run: u32,
        barrier: u64,
    },
    /// The applier checks whether late commits are visible by now.
    LookForLate {
        node: usize,
        run: u32,
    },
    /// A node checks whether it can answer a peer's question by now.
    Question {
        node: usize,
        run: u32,
        question: Question,
    },
    /// A peer that was asked for values has not answered.
    Unanswered {
        node: usize,
        run: u32,
        ask: u64,
    },
    /// The server notices that a client is gone.
    Orphan {
        node: usize,
        life: u32,
        session: SessionId,
    },
    Arrive {
        from: usize,
        to: usize,
        epoch: u32,
        message: Message,
    },
    LinkUp {
        from: usize,
        to: usize,
    },
    Fault,
    /// A server that has just given an answer crashes, if any faults are left.
    Crash {
        node: usize,
        life: u32,
    },
    ServerUp {
        node: usize,
    },
    EngineUp {
        node: usize,
    },
    /// The steward takes its next step.
    Steward,
    /// A command reaches the leader of the metadata log.
    Propose(Box<Command>),
    /// Nodes contend for the lease.
    Lease(Box<crate::leases::Step>),
    /// A node learns of a membership change.
    Learn {
        node: usize,
    },
    /// The time of a task has come.
    Timer,
    /// The run checks whether everything is quiet.
    Look,
}

/// The complete state of a run.
pub(crate) struct World {
    pub(crate) seed: u64,
    pub(crate) options: Options,
    pub(crate) schedule: Schedule<Event>,
    pub(crate) rng: Rng,
    pub(crate) nodes: Vec<Node>,
    pub(crate) links: Vec<Vec<Link>>,
    pub(crate) steward: Steward,
    pub(crate) metadata: Metadata,
    pub(crate) leases: Leases,
    pub(crate) joined: Joined,
    pub(crate) relations: Relations,
    /// The catalogue for each stage of migrations.
    pub(crate) catalogs: [Catalog; Migrated::ALL.len()],
    pub(crate) report: Report,
    /// The last value an application wrote.
    pub(crate) fresh: u64,
    /// The last epoch of a policy.
    pub(crate) epoch: u64,
    /// The table of a conflict that waits for an operator.
    pub(crate) asked: Option<Table>,
    /// One in this many transactions of n1's first application sets a policy; `None`: none does.
    pub(crate) policy_one_in: Option<u64>,
    /// What happens to rows that refer to a missing row.
    pub(crate) rule: Rule,
    /// Stamps that some node may have relied on.
    pub(crate) stamps: BTreeMap<TxnId, Stamp>,
    /// Whether faults and new transactions have ended.
    pub(crate) calm: bool,
    pub(crate) broken: Option<Violation>,
    pub(crate) faults_left: u64,
    /// Every conflict, with the node that found it.
    pub(crate) conflicts: Vec<(usize, TxnId, synapse_engine_identity::RowId)>,
    /// The rows that a node has warned of, because no node had their values.
    pub(crate) lost: Vec<(crate::postgres::Table, u64)>,
    pub(crate) trace: Vec<String>,
}

impl World {
    pub(crate) fn new(seed: u64, options: &Options) -> Self {
        let mut rng = Rng::new(seed);
        let count = options.nodes.unwrap_or_else(|| match options.joined {
            true => [3, 3, 3, 3, 3, 4, 4, 5][rng.index(8)],
            false => nodes(&mut rng),
        });
        let unruly = options.faults;
        let mut nodes: Vec<Node> = (0..count).map(|index| node(index, unruly, &mut rng)).collect();
        if options.sets_null {
            nodes.iter_mut().for_each(|n| n.server.on_delete = OnDelete::SetNull);
        }
        if options.joined {
            // Each commit waits for capture and for a round trip. Longer delays are faults of their own there.
            rng.latency_max = rng.between(8_000, 30_000);
            nodes.iter_mut().for_each(|n| n.capture_lag = 500 + n.capture_lag / 10);
        }
        let link = |rng: &mut Rng| Link::typical(options, rng);
        let links = (0..count)
            .map(|_| (0..count).map(|_| link(&mut rng)).collect())
            .collect();
        let policy_one_in = rng.percent(70).then(|| rng.between(2, 6));
        let rule = rule(&mut rng);
        let faults_left = if unruly { rng.below(9) } else { 0 };
        let metadata = Metadata::founded(&mut nodes);
        let joined = Joined::new(options, &mut rng);
        let steward = match options.members {
            _ if options.joined && joined.has_conflicts && joined.table.is_some() => {
                Steward::new(rng.below(2), Ways::In)
            }
            _ if options.joined => Steward::new(rng.below(5).saturating_sub(2), Ways::ALL[rng.index(Ways::ALL.len())]),
            true => Steward::new(rng.between(1, 5), Ways::ALL[rng.index(Ways::ALL.len())]),
            false => Steward::new(0, Ways::In),
        };
        World {
            seed,
            options: options.clone(),
            schedule: Schedule::new(),
            rng,
            nodes,
            links,
            steward,
            metadata,
            leases: Leases::new(seed),
            joined,
            relations: Relations::new(),
            catalogs: Migrated::ALL.map(Catalog::new),
            report: Report::default(),
            fresh: 0,
            epoch: 0,
            asked: None,
            policy_one_in,
            rule,
            stamps: BTreeMap::new(),
            calm: false,
            broken: None,
            faults_left,
            conflicts: Vec::new(),
            lost: Vec::new(),
            trace: Vec::new(),
        }
    }

    pub(crate) fn now(&self) -> Micros {
        self.schedule.now()
    }

    /// How long to wait before looking for work again, given the usual time. Once all is calm there is nothing left to
    /// race with, and seconds pass until the fastest clock is no longer ahead. Runs of the joined world are long.
    pub(crate) const fn unhurried(&self, typical: Micros) -> Micros {
        match (self.joined.is_on, self.calm) {
            (true, _) => 3 * typical,
            (false, true) => 8 * typical,
            (false, false) => typical,
        }
    }

    /// Records what happened, for an operator to read.
    pub(crate) fn trace(&mut self, node: usize, line: impl FnOnce() -> String) {
        if self.options.trace {
            let now = self.now();
            self.trace.push(format!(
                "{:>3}.{:06} n{} {}",
                now / 1_000_000,
                now % 1_000_000,
                node + 1,
                line()
            ));
        }
    }

    /// Records a broken law. Only the first one counts.
    pub(crate) fn violate(&mut self, law: Law, what: String) {
        if self.broken.is_none() {
            self.broken = Some(Violation {
                seed: self.seed,
                flags: self.options.flags(),
                law,
                at_micros: self.now(),
                what,
                trace: std::mem::take(&mut self.trace),
            });
        }
    }

    pub(crate) fn index_of(&self, origin: Origin) -> usize {
        let at = self.nodes.iter().position(|node| node.origin == origin);
        at.expect("origins are those of the nodes")
    }

    pub(crate) fn writer(&self, node: usize) -> Writer {
        let has_conflicts = !self.options.joined || self.joined.has_conflicts;
        Writer {
            node: node as u64,
            nodes: self.nodes.len() as u64,
            keys: self.options.keys,
            only: self.options.table.or(self.joined.table),
            policy: self.options.policy,
            truncates: self.options.truncates && has_conflicts,
            trees: !self.steward.shrinks() && !self.options.joined,
            moves_often: self.joined.table.is_some(),
            mortal: self.steward.shrinks() && has_conflicts,
            migrated: self.nodes[node].server.migrated,
            migrated_everywhere: self.present().all(|(_, n)| n.server.migrated == Migrated::LAST),
        }
    }

    /// The tables as the node's engine knows them. An engine that starts reads them anew.
    pub(crate) fn catalog(&self, node: usize) -> &Catalog {
        let n = &self.nodes[node];
        let known = n.daemon.as_ref().map_or(n.server.migrated, |daemon| daemon.migrated);
        &self.catalogs[known as usize]
    }

    pub(crate) fn daemon(&mut self, node: usize) -> Option<&mut Daemon> {
        self.nodes[node].daemon.as_mut()
    }

    /// Handles an event.
    pub(crate) fn handle(&mut self, event: Event) {
        match event {
            Event::Session { node, life, session } if self.nodes[node].life == life => self.run_session(node, session),
            Event::Flush { node, life } if self.nodes[node].life == life => {
                let all = self.nodes[node].server.wal.inserted();
                self.flush(node, all);
            }
            Event::WalWriter { node } => self.walwriter(node),
            Event::Patience {
                node,
                life,
                session,
                statement,
                timeout,
            } if self.nodes[node].life == life => {
                self.lose_patience(node, session, statement, timeout);
            }
            Event::App { node, app } => self.app_goes_on(node, app),
            Event::Capture { node, run } if self.nodes[node].run == run => self.capture(node),
            Event::Tick { node, run } if self.nodes[node].run == run => self.tick(node),
            Event::Synced { node, run, lens } if self.nodes[node].run == run => self.synced(node, &lens),
            Event::Work { node, run } if self.nodes[node].run == run => self.work(node),
            Event::Mend { node, run } if self.nodes[node].run == run => self.mend(node),
            Event::BarrierTimeout { node, run, barrier } if self.nodes[node].run == run => {
                self.barrier_times_out(node, barrier);
            }
            Event::LookForLate { node, run } if self.nodes[node].run == run => self.look_for_late(node),
            Event::Question { node, run, question } if self.nodes[node].run == run => self.tell(node, question),
            Event::Unanswered { node, run, ask } if self.nodes[node].run == run => {
                self.told(node, ask, Err(Reply::Silent))
            }
            Event::Orphan { node, life, session } if self.nodes[node].life == life => self.orphan_ends(node, session),
            Event::Arrive {
                from,
                to,
                epoch,
                message,
            } => self.arrive(from, to, epoch, message),
            Event::LinkUp { from, to } => self.link_up(from, to),
            Event::Steward => self.steward(),
            Event::Propose(command) => drop(self.propose(*command)),
            Event::Lease(step) => self.contend(*step),
            Event::Learn { node } => self.learn(node),
            Event::Fault => self.fault(),
            Event::Crash { node, life } if self.nodes[node].life == life => self.crash_after_answer(node),
            Event::ServerUp { node } => self.server_up(node),
            Event::EngineUp { node } => self.engine_up(node),
            // Events for an earlier start of a server or an engine are dropped. The run itself handles the last two.
            Event::Session { .. }
            | Event::Flush { .. }
            | Event::Patience { .. }
            | Event::Capture { .. }
            | Event::Tick { .. }
            | Event::Synced { .. }
            | Event::Work { .. }
            | Event::Mend { .. }
            | Event::BarrierTimeout { .. }
            | Event::LookForLate { .. }
            | Event::Question { .. }
            | Event::Crash { .. }
            | Event::Unanswered { .. }
            | Event::Orphan { .. }
            | Event::Timer
            | Event::Look => {}
        }
    }

    /// Runs a session's statement up to its next pause, and tells the session's owner when it has ended.
    fn run_session(&mut self, node: usize, session: SessionId) {
        let now = self.now();
        let n = &mut self.nodes[node];
        let life = n.life;
        let Some(owner) = n.owners.get(&session).copied() else {
            return;
        };
        if n.server.sessions.get(&session).is_none_or(|s| s.running.is_none()) {
            return;
        }
        let step = n.server.step(session, now, &mut self.rng);
        match step {
            Step::Again(delay) => self.schedule.after(delay, Event::Session { node, life, session }),
            Step::Blocked => {
                let apply = owner == Owner::Apply || owner == Owner::Mender && self.options.joined;
                let statement = n.statements;
                let patience = if apply {
                    self.rng.between(500, 4_000)
                } else {
                    self.rng.between(20_000, 60_000)
                };
                self.schedule.after(
                    patience,
                    Event::Patience {
                        node,
                        life,
                        session,
                        statement,
                        timeout: false,
                    },
                );
                if apply {
                    let patience = self.rng.between(20_000, 80_000);
                    self.schedule.after(
                        patience,
                        Event::Patience {
                            node,
                            life,
                            session,
                            statement,
                            timeout: true,
                        },
                    );
                }
            }
            Step::Done(result) => {
                self.trace(node, || format!("{session:?} {owner:?} {result:?}"));
                self.answered(node, session, owner, result);
            }
        }
        self.after_server(node);
        laws::check_server(self, node);
    }

    fn answered(
        &mut self,
        node: usize,
        session: SessionId,
        owner: Owner,
        result: Result<crate::postgres::Answer, SqlState>,
    ) {
        match owner {
            Owner::App(app) => self.app_answered(node, app, result),
            Owner::Apply => self.apply_answered(node, result),
            Owner::Barrier => self.barrier_answered(node, result),
            Owner::Mender => self.mender_answered(node, result),
            Owner::Task => drop(self.nodes[node].answers.insert(session, result)),
            Owner::Gone => self.orphan_ends(node, session),
        }
    }

    /// Schedules the sessions that were woken, and a flush if a session waits for one.
    pub(crate) fn after_server(&mut self, node: usize) {
        let n = &mut self.nodes[node];
        let life = n.life;
        for session in std::mem::take(&mut n.server.woken) {
            let delay = self.rng.between(0, 30);
            self.schedule.after(delay, Event::Session { node, life, session });
        }
        if std::mem::take(&mut n.server.flush_wanted) {
            let delay = self.rng.latency(300);
            self.schedule.after(delay, Event::Flush { node, life });
        }
    }

    pub(crate) fn flush(&mut self, node: usize, lsn: synapse_wal_types::Lsn) {
        self.nodes[node].server.flush(lsn);
        self.after_server(node);
    }

    /// Flushes from time to time, and not always everything: a partial page may stay behind.
    fn walwriter(&mut self, node: usize) {
        let wal = &self.nodes[node].server.wal;
        let (flushed, inserted) = (wal.flushed(), wal.inserted());
        let behind = inserted.0 - flushed.0;
        let target = if self.rng.one_in(3) {
            flushed.0 + self.rng.below(behind + 1)
        } else {
            inserted.0
        };
        self.flush(node, synapse_wal_types::Lsn(target));
        let delay = self.rng.latency(10_000);
        self.schedule.after(delay, Event::WalWriter { node });
    }

    fn lose_patience(&mut self, node: usize, session: SessionId, statement: u64, timeout: bool) {
        let n = &mut self.nodes[node];
        let Some(owner) = n.owners.get(&session).copied() else {
            return;
        };
        // A later statement of any session may have begun meanwhile. Then the session is checked again later.
        let stale = n.statements > statement + 50;
        let state = if timeout {
            SqlState::LockTimeout
        } else {
            SqlState::Deadlock
        };
        if (timeout && !stale) || n.server.deadlocked(session) {
            let Some(result) = n.server.cancel(session, state) else {
                return;
            };
            self.report.add(if timeout { "lock timeouts" } else { "deadlocks" }, 1);
            self.answered(node, session, owner, result);
            self.after_server(node);
        }
    }
}
