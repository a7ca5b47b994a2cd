//! Applications at work: they run one statement after the other, with pauses.

use crate::app::{App, Writer};
use crate::node::Owner;
use crate::postgres::{Answer, Kind, Migrated, Server, SqlState, Statement};
use crate::schedule::Micros;
use crate::world::{Event, World};

/// One in this many times an application pauses between two transactions. All that paused go on at the same time. By
/// then their earlier writes may be stable, and no longer in any register when several of them change the same rows.
const LULL_ONE_IN: u64 = 4;
const LULL_LEFT_WITHIN: Micros = 3_000;
/// One in this many transactions of a node's first application is its next migration.
const MIGRATES_ONE_IN: u64 = 4;

impl World {
    /// Continues an application's session: with its next statement, its next transaction, or its end.
    pub(crate) fn app_goes_on(&mut self, node: usize, app: usize) {
        if !self.nodes[node].server_up {
            return;
        }
        let (writer, now) = (self.writer(node), self.now());
        let n = &mut self.nodes[node];
        let state = &mut n.apps[app];
        let session = *state.session.get_or_insert_with(|| n.server.connect(Kind::Application));
        n.owners.insert(session, Owner::App(app));
        if n.server.sessions.get(&session).is_none_or(|s| s.running.is_some()) {
            return;
        }
        if self.options.joined {
            return self.client_goes_on(node, app, session);
        }
        if state.script.is_empty() && self.steward.drains(node) {
            state.remaining = 0;
        }
        // A person who is asked for a policy answers even during the pause.
        let answers = (node, app) == (0, 0) && self.asked.is_some();
        if state.script.is_empty() && self.steward.pauses(node) && !answers {
            self.schedule.after(1_000, Event::App { node, app });
            return;
        }
        if state.script.is_empty() {
            let person = (node, app) == (0, 0);
            let asked = self.asked.filter(|_| person);
            let migration = n.server.migrated.next().filter(|_| self.options.migrations && app == 0);
            if state.remaining == 0 && asked.is_none() && migration.is_none() {
                return;
            }
            let migration = migration.filter(|_| state.remaining == 0 || self.rng.one_in(MIGRATES_ONE_IN));
            state.remaining = state.remaining.saturating_sub(1);
            let sets_policy =
                asked.is_some() || (person && self.policy_one_in.is_some_and(|one_in| self.rng.one_in(one_in)));
            let (lull, since) = (now / self.options.lull_micros, now % self.options.lull_micros);
            state.script = if let Some(to) = migration {
                Writer::migrate(to)
            } else if sets_policy {
                self.epoch += 1;
                self.asked = None;
                writer.policy(self.epoch, asked, &mut self.rng)
            } else if lull > 0 && since <= LULL_LEFT_WITHIN && self.rng.percent(75) {
                writer.after_lull(lull, &mut self.rng, &mut self.fresh)
            } else {
                writer.transaction(&mut self.rng, &mut self.fresh)
            };
        }
        if let Some(statement) = state.script.pop_front() {
            self.submit(node, session, statement);
        }
    }

    pub(crate) fn app_answered(&mut self, node: usize, app: usize, result: Result<Answer, SqlState>) {
        let idle = self.nodes[node].apps[app].idle_typical;
        let script = &mut self.nodes[node].apps[app].script;
        if result.is_err() {
            // Rolls back to the savepoint, if one is open. The rest of the transaction is not sent.
            script.clear();
            script.push_back(Statement::Rollback);
        }
        let between = script.is_empty();
        if between && self.options.joined {
            return self.client_is_done(node, app, result.ok().and_then(|answer| answer.committed));
        }
        let delay = if between && self.rng.one_in(LULL_ONE_IN) && !self.calm {
            let every = self.options.lull_micros;
            every - self.now() % every + self.rng.between(0, LULL_LEFT_WITHIN)
        } else if between {
            self.rng.latency(idle)
        } else if self.rng.one_in(25) && !self.calm {
            self.rng.between(1_000, 120_000)
        } else {
            self.rng.between(1, 400)
        };
        self.schedule.after(delay, Event::App { node, app });
    }

    /// Whether applications have run all their transactions, and all of these are visible.
    pub(crate) fn applications_are_done(&self) -> bool {
        let done = |app: &App| app.remaining == 0 && app.script.is_empty();
        let migrated = |server: &Server| {
            server.migrated
                >= if self.options.migrations {
                    Migrated::LAST
                } else {
                    server.fenced_until
                }
        };
        self.present().all(|(_, n)| {
            n.server_up && migrated(&n.server) && n.apps.iter().all(done) && !n.server.serves_applications()
        }) && self.asked.is_none()
            && self.joined.transactions_left == 0
    }
}
