//! The statements of a transaction through an endpoint, with the locks and guards that they meet. `None` ends the transaction.

use std::rc::Rc;
use std::time::Duration;

use synapse_shard_twophase::{Graph, Id, Name, Outcome, Process, ServerProcess, Wait, commit};

use super::branch::Connection;
use super::clients::{admits_write, read_twice};
use super::database::{ATTEMPTS_MAX, Commit, Database, Ddl, REFERENCE, Set, Writes, bit, ids, keys_of, shard_of};
use super::server::{Mode, Object, Session};
use super::world::{Attempt, World};
use super::{Event, Law, Mutant, claims};

/// How often a statement that waits looks for a deadlock.
const LOOK_EVERY: Duration = Duration::from_micros(300);
/// No other process has this number.
const APPLIER: u32 = 0;

pub(super) struct Transaction {
    world: Rc<World>,
    name: Name,
    branches: Vec<Connection>,
    /// What clients had been told when it began.
    promised: [Set; REFERENCE + 1],
    /// The value of the unique key that its rows get.
    claimed: Option<u64>,
    /// The old and the new key of the row that departs.
    pub(super) journey: Option<[usize; 2]>,
}

impl Transaction {
    pub(super) fn begin(world: &Rc<World>) -> Self {
        Transaction {
            world: Rc::clone(world),
            name: Name {
                began: world.tasks.now().cast_signed(),
                number: world.next_number().into(),
            },
            branches: Vec::new(),
            promised: *world.promised.borrow(),
            claimed: None,
            journey: None,
        }
    }

    /// Reads all rows of a cell.
    pub(super) async fn read(&mut self, cell: usize) -> Option<()> {
        let session = self.lock(cell, Object::Table, Mode::Shared).await?;
        let seen = self.snapshot(cell)?;
        for key in keys_of(seen.placement.serves).chain([REFERENCE]) {
            self.check_promises(cell, key, &seen);
        }
        read_twice(&self.world, cell, &session).await
    }

    pub(super) async fn update(&mut self, key: usize) -> Option<()> {
        let cell = self.enter(key).await?;
        self.update_in(cell, key).await
    }

    /// It has entered the row's shard in this cell.
    pub(super) async fn update_in(&mut self, cell: usize, key: usize) -> Option<()> {
        self.lock(cell, Object::Row(key), Mode::Exclusive).await?;
        let seen = self.snapshot(cell)?;
        self.check_promises(cell, key, &seen);
        self.join(cell)?.writes.rows[key] = Some(seen.rows[key]?);
        Some(())
    }

    /// Gives a row a value of the unique key.
    pub(super) async fn claim(&mut self, key: usize) -> Option<()> {
        let (world, value) = (Rc::clone(&self.world), claims::wanted(&self.world));
        self.update(key).await?;
        let cell = self.branches.last()?.number;
        let is_early = world.has(Mutant::SearchedBeforeClaim);
        if is_early {
            claims::check(&world, &*self.snapshot(cell)?, value).await?;
        }
        self.lock(cell, Object::Claim(value), Mode::Exclusive).await?;
        if !is_early {
            claims::check(&world, &*self.snapshot(cell)?, value).await?;
        }
        self.claimed = Some(value);
        Some(())
    }

    /// Reads a row without a lock, and writes it in a second statement. An advisory lock in `main` keeps others out.
    pub(super) async fn update_under_advisory_lock(&mut self, key: usize) -> Option<()> {
        self.lock(0, Object::Advisory, Mode::Exclusive).await?;
        self.join(0)?.holds_lock = !self.world.has(Mutant::LockLostWithBranch);
        let cell = self.enter(key).await?;
        let read = self.snapshot(cell)?.rows[key]?;
        self.lock(cell, Object::Row(key), Mode::Exclusive).await?;
        self.join(cell)?.writes.rows[key] = Some(read);
        Some(())
    }

    /// Another cell must find the row as `main` has found it.
    pub(super) async fn update_reference(&mut self) -> Option<()> {
        let mut in_main = None;
        for cell in self.all_cells() {
            self.lock(cell, Object::Broadcast, Mode::Exclusive).await?;
            self.lock(cell, Object::Row(REFERENCE), Mode::Exclusive).await?;
            let row = self.snapshot(cell)?.rows[REFERENCE];
            (*in_main.get_or_insert(row) == row).then_some(())?;
            self.join(cell)?.writes.rows[REFERENCE] = row;
        }
        Some(())
    }

    pub(super) async fn change_schema(&mut self, ddl: Ddl) -> Option<()> {
        let world = Rc::clone(&self.world);
        for cell in self.all_cells() {
            let session = self.lock(cell, Object::Broadcast, Mode::Exclusive).await?;
            if ddl == Ddl::Rewrites {
                self.lock(cell, Object::Reader, Mode::Shared).await?;
                (self.snapshot(cell)?.placement.moving.is_none() || world.has(Mutant::ChangedUnderMove))
                    .then_some(())?;
            }
            world.cells[cell]
                .take_turn(
                    &self.join(cell)?.term,
                    &session,
                    ddl,
                    !world.has(Mutant::FenceOutlivesTerm),
                )
                .then_some(())?;
            if ddl == Ddl::Rewrites {
                self.lock(cell, Object::Table, Mode::Exclusive).await?;
            }
            self.join(cell)?.writes.ddl = Some(ddl);
        }
        Some(())
    }

    pub(super) async fn commit(mut self) -> Option<()> {
        let (world, number) = (&self.world, self.world.attempts.borrow().len());
        let of_cell = |cell| self.branches.iter().find(|it| it.number == cell).map(|it| it.writes);
        let writes = std::array::from_fn(|cell| of_cell(cell).unwrap_or_default());
        (number < ATTEMPTS_MAX && !writes.iter().all(Writes::is_empty)).then_some(())?;
        let (id, part, told) = (Id(number.try_into().ok()?), None, None);
        let follows = *world.promised.borrow();
        if let Some(value) = self.claimed {
            *world.claimants.borrow_mut().entry(value).or_default() |= bit(id);
        }
        if let Some([old, new]) = self.journey {
            let mut journeys = world.journeys.borrow_mut();
            journeys.departures[old] |= bit(id);
            journeys.arrivals[new] |= bit(id);
        }
        world.attempts.borrow_mut().push(Attempt {
            writes,
            part,
            told,
            follows,
        });
        for Connection { number, writes, .. } in &self.branches {
            world.trace(
                *number,
                format_args!("{id:?} has {:?}, {:?}", Vec::from_iter(writes.keys()), writes.ddl),
            );
        }
        let outcome = commit(id, &mut self.branches).await;
        world.trace(0, format_args!("{id:?} is {outcome:?}"));
        world.with_attempt(id, |it| it.told = Some(outcome));
        if outcome == Outcome::Committed && self.branches.iter().all(|it| it.is_seen) {
            writes
                .iter()
                .flat_map(Writes::keys)
                .for_each(|key| world.promised.borrow_mut()[key] |= bit(id));
        }
        Some(())
    }

    /// Whether all its connections are to present writers.
    pub(super) fn is_present(&self) -> bool {
        let is_alive = |it: &Connection| it.session.as_ref().is_some_and(|session| session.is_alive());
        self.branches.iter().all(|it| it.term.is_present() && is_alive(it))
    }

    fn all_cells(&self) -> std::ops::Range<usize> {
        0..self.world.cells.len() - usize::from(self.world.has(Mutant::OutboxLeft) && self.world.strikes(10))
    }

    fn join(&mut self, cell: usize) -> Option<&mut Connection> {
        if self.branches.iter().all(|it| it.number != cell) {
            self.branches.push(Connection::new(&self.world, cell)?);
        }
        self.branches.iter_mut().find(|it| it.number == cell)
    }

    pub(super) fn snapshot(&mut self, cell: usize) -> Option<Rc<Database>> {
        Some(self.join(cell)?.term.newest())
    }

    fn check_promises(&self, cell: usize, key: usize, seen: &Database) {
        let is_present = self.branches.iter().any(|it| it.number == cell && it.term.is_present());
        let is_kept = seen.rows[key].is_some_and(|row| self.promised[key] & !row == 0);
        self.world.require(Law::ToldIsSeen, is_kept || !is_present);
    }

    /// Returns the cell in which it may write a row. Now and then its map is stale.
    pub(super) async fn enter(&mut self, key: usize) -> Option<usize> {
        let world = Rc::clone(&self.world);
        let serves = |cell: &usize| {
            world.cells[*cell]
                .term()
                .newest()
                .placement
                .serves
                .contains(shard_of(key))
        };
        let cell = (0..world.cells.len()).find(serves).filter(|_| world.choose(16) > 0);
        let cell = cell.unwrap_or_else(|| world.choose(world.cells.len()));
        let session = self.lock(cell, Object::Table, Mode::Shared).await?;
        admits_write(&world, cell, &session, key).await.then_some(())?;
        let has_shard = |it: &Commit| {
            it.writes
                .keys()
                .any(|it| it != REFERENCE && shard_of(it) == shard_of(key))
        };
        for id in ids(session.node.prepared()).filter(|_| !world.has(Mutant::LockFreedBeforePart)) {
            if session.node.find_prepared(|it| it.id == id && has_shard(it)).is_some() {
                self.lock(cell, Object::Part(id), Mode::Shared).await?;
            }
        }
        Some(cell)
    }

    /// A statement that takes a lock. It waits until its writer is replaced, or a deadlock is found.
    pub(super) async fn lock(&mut self, cell: usize, object: Object, mode: Mode) -> Option<Rc<Session>> {
        let (world, branch) = (Rc::clone(&self.world), self.join(cell)?);
        let (term, session) = (Rc::clone(&branch.term), branch.session.clone()?);
        world.pause(4).await;
        if session.try_lock(object, mode) {
            return Some(session);
        }
        world.trace(cell, format_args!("process {} waits for {object:?}", session.pid));
        session.wants(object, mode, world.tasks.now());
        loop {
            let is_lost = || !session.is_alive() || !term.is_present();
            let end = || (session.try_lock(object, mode).then_some(true)).or(is_lost().then_some(false));
            match world.tasks.within(LOOK_EVERY, &world.changed, end).await {
                Some(is_granted) => return is_granted.then_some(session),
                None if session.is_deadlocked() || self.is_victim().await => return None,
                None => {}
            }
        }
    }

    /// The endpoint's search, for a transaction with several cells.
    async fn is_victim(&self) -> bool {
        let world = &self.world;
        if self.branches.len() < 2 || world.has(Mutant::DeadlocksUnseen) {
            return false;
        }
        let sessions = self.branches.iter().filter_map(|it| it.session.as_ref());
        world.names.borrow_mut().extend(sessions.map(|it| (it.pid, self.name)));
        let first = graph(world).await;
        let is_victim = first.cycle_of_victim(self.name).is_some()
            && graph(world)
                .await
                .lasting_since(&first)
                .cycle_of_victim(self.name)
                .is_some();
        world.count(Event::Deadlock, is_victim);
        is_victim
    }
}

/// Each writer answers at a moment of its own.
async fn graph(world: &World) -> Graph {
    let mut waits = Vec::new();
    for cell in &world.cells {
        world.pause(5).await;
        let (node, has_edges) = (&cell.term().node, !world.has(Mutant::LateCommitDeadlocks));
        let is_late = |pid| {
            pid == APPLIER
                || node
                    .find_prepared(|it| it.pid == pid && it.writes.ddl.is_some())
                    .is_some()
        };
        let process = |pid| Process {
            backend: ServerProcess { pid, began: 0 },
            of: match node.is_prepared(pid) || pid == APPLIER {
                true => (is_late(pid) && has_edges).then_some(Name::LATE),
                false => world.names.borrow().get(&pid).copied(),
            },
        };
        let wait = |(waiter, since, blocker): (u32, u64, u32)| Wait {
            cell: cell.id,
            waiter: process(waiter),
            since: since.cast_signed(),
            blocker: process(blocker),
        };
        let of_applier = cell.block_applier().into_iter().map(|pid| (APPLIER, 0, pid));
        waits.extend(node.waits().into_iter().chain(of_applier).map(wait));
    }
    waits.into_iter().collect()
}
