//! Applications, links and faults.

use synapse_engine_cluster::{Command, Founding, Profile, State};
use synapse_engine_identity::{Incarnation, Origin, TxnId};
use synapse_engine_replication::Monotonic;
use synapse_wal_types::Lsn;

use super::Omission;
use super::daemon::{Daemon, Message};
use super::database::{Database, Effect, Open, TABLES};
use crate::rng::Rng;

/// Steps with applications and faults. Half as many follow without.
const STEPS: u64 = 12_000;

pub(super) struct World {
    pub(super) rng: Rng,
    pub(super) omission: Option<Omission>,
    pub(super) metadata: State,
    pub(super) databases: Vec<Database>,
    pub(super) daemons: Vec<Daemon>,
    pub(super) clocks: Vec<Monotonic>,
    now: u64,
    /// Each with the step at which it arrives, its sender and its receiver.
    messages: Vec<(u64, usize, usize, Message)>,
    /// A node, and until when its links are cut.
    cut: (usize, u64),
}

impl World {
    pub(super) fn new(seed: u64, omission: Option<Omission>) -> Self {
        let mut rng = Rng::new(seed);
        let member = |place: u16| {
            let node = format!("n{place}").parse().expect("a name");
            let profile = Profile {
                address: String::new(),
                commands: Command::VERSION,
            };
            (
                Origin {
                    node,
                    incarnation: Incarnation(1),
                },
                place,
                profile,
            )
        };
        let members: Vec<_> = (0..).take(2 + rng.index(3)).map(member).collect();
        let databases: Vec<_> = members.iter().map(|(origin, ..)| Database::new(*origin)).collect();
        let mut metadata = State::default();
        metadata.apply(&Command::Found(Founding { members, places: 4 }));
        World {
            daemons: databases.iter().map(|_| Daemon::default()).collect(),
            clocks: vec![Monotonic(0); databases.len()],
            now: 0,
            messages: Vec::new(),
            cut: (0, 0),
            rng,
            omission,
            metadata,
            databases,
        }
    }

    pub(super) fn live(mut self) -> Result<u64, &'static str> {
        for now in 0..STEPS * 3 / 2 {
            self.now = now;
            let (me, other) = (
                self.rng.index(self.databases.len()),
                self.rng.index(self.databases.len()),
            );
            self.clocks[me].0 += 1_000;
            match self.rng.below(20) {
                0..=4 if !self.is_cut(me) => self.serve(me),
                5 => self.lower_fences(me),
                6 if self.rng.percent(50) => self.lower_fences(me),
                6 => self.settle(me, other),
                7..=16 if !self.is_cut(me) && !self.is_cut(other) => self.replicate(other, me)?,
                17 if now < STEPS => self.databases[me].write(self.rng.index(TABLES))?,
                18 => self.migrate(me)?,
                19 if now < STEPS && self.rng.one_in(15) => self.fail(me),
                _ => {}
            }
            while let Some(at) = self.messages.iter().position(|(due, ..)| *due <= now) {
                let (_, from, to, message) = self.messages.swap_remove(at);
                if let Some(answer) = self.receive(to, from, message) {
                    self.send(to, from, answer);
                }
            }
        }
        let changes = self.databases[0].changes;
        if self.databases.iter().any(|database| database.changes != changes) {
            return Err("one order");
        }
        self.databases
            .iter()
            .all(|database| database.fences.is_none())
            .then_some(changes)
            .ok_or("no fence stays")
    }

    fn is_cut(&self, node: usize) -> bool {
        self.cut.0 == node && self.now < self.cut.1
    }

    pub(super) fn send(&mut self, from: usize, to: usize, message: Message) {
        if !self.is_cut(from) && !self.is_cut(to) {
            self.messages.push((self.now + self.rng.latency(4), from, to, message));
        }
    }

    /// Applies the next transaction of a peer, in causal order.
    fn replicate(&mut self, from: usize, to: usize) -> Result<(), &'static str> {
        let (origin, here) = (self.databases[from].origin, &self.databases[to]);
        let had = here.applied.get(origin).0;
        let next = self.databases[from]
            .log
            .get(usize::try_from(had).expect("a place in a list"));
        match next.filter(|(context, _)| here.applied.covers_all(context)).cloned() {
            Some((_, Effect::Row { table, .. })) if here.is_locked(table) => Ok(()),
            Some((_, effect)) => self.databases[to].apply(
                TxnId {
                    origin,
                    lsn: Lsn(had + 1),
                },
                &effect,
            ),
            None => Ok(()),
        }
    }

    /// Begins a migration, alters one more table, commits or rolls back.
    fn migrate(&mut self, me: usize) -> Result<(), &'static str> {
        let database = &mut self.databases[me];
        let Some(mut open) = database.open.take() else {
            let begins = self.now < STEPS && self.rng.one_in(5);
            database.open = begins.then(|| Open {
                turn: (me, self.now),
                after: None,
                wants: None,
                altered: Default::default(),
                absent: Default::default(),
            });
            return Ok(());
        };
        match open.after.filter(|_| open.wants.is_none()) {
            _ if self.now >= STEPS || self.rng.one_in(25) => return Ok(()),
            Some(after) if self.rng.percent(50) => {
                return database.commit(Effect::Change {
                    number: after + 1,
                    tables: open.altered,
                });
            }
            Some(_) => open.wants = Some(self.rng.index(TABLES)),
            None => {}
        }
        database.open = Some(open);
        Ok(())
    }

    fn fail(&mut self, me: usize) {
        let database = &mut self.databases[me];
        match self.rng.below(4) {
            0 => self.cut = (me, self.now + self.rng.below(800)),
            1 => self.clocks[me].0 += 1_000_000,
            crash => {
                self.daemons[me] = Daemon::default();
                // The server too.
                database.open.take_if(|_| crash == 2);
                database
                    .claim
                    .take_if(|_| self.omission == Some(Omission::DurableClaim));
                database
                    .fences
                    .take_if(|_| self.omission == Some(Omission::DurableFence));
            }
        }
    }
}
