//! An endpoint's connection to one cell, as `shard/twophase` sees it.

use std::rc::Rc;

use synapse_engine_identity::CellName;
use synapse_shard_twophase::{Branch, CommitKind, Id, Outcome, PreparedBranch, Vote};

use super::cell::Term;
use super::database::{Commit, Database, Role, Writes, bit};
use super::faults::Step;
use super::server::{Mode, Object, Session};
use super::world::{Workload, World};
use super::{Mutant, parts};

pub(super) struct Connection {
    world: Rc<World>,
    pub(super) number: usize,
    pub(super) term: Rc<Term>,
    /// The server rolls back when the endpoint and its last statement have let go of this.
    pub(super) session: Option<Rc<Session>>,
    pub(super) writes: Writes,
    /// Whether it has a lock of the application.
    pub(super) holds_lock: bool,
    id: Id,
    /// Whether its commit can reach the next writer late.
    is_final: bool,
    /// Whether it has sent its commit.
    has_decided: bool,
    /// False if the client is warned that the cell does not show its prepared branch yet.
    pub(super) is_seen: bool,
}

impl Connection {
    pub(super) fn new(world: &Rc<World>, number: usize) -> Option<Self> {
        let term = Some(world.cells[number].term()).filter(|it| it.is_open())?;
        Some(Connection {
            world: Rc::clone(world),
            session: Some(Rc::new(world.connect(&term.node))),
            writes: Writes::default(),
            holds_lock: false,
            id: Id(0),
            is_final: false,
            has_decided: false,
            is_seen: true,
            number,
            term,
        })
    }

    /// Without an answer the connection is closed.
    async fn run<T: 'static>(
        &mut self,
        statement: impl AsyncFnOnce(&World, &Term, &Session) -> Option<T> + 'static,
    ) -> Result<T, ()> {
        let (world, term, session) = (
            Rc::clone(&self.world),
            Rc::clone(&self.term),
            self.session.clone().ok_or(())?,
        );
        let answer = self.world.elsewhere(async move {
            session.is_alive().then_some(())?;
            statement(&world, &term, &session).await
        });
        let answer = answer.await.flatten();
        self.session.take_if(|_| answer.is_none());
        answer.ok_or(())
    }

    fn commit_as(&self, role: Role) -> Commit {
        Commit {
            id: self.id,
            pid: self.session.as_ref().map_or(0, |it| it.pid),
            writes: self.writes,
            role,
            note: self.world.note(self.id),
        }
    }

    /// `synapse.ask_to_commit`.
    async fn ask_to_commit(&mut self) -> Result<(), ()> {
        let (number, writes_rows) = (self.number, self.writes.keys().next().is_some());
        self.is_final = true;
        let ask = async move |world: &World, term: &Term, session: &Session| {
            let fences = writes_rows && !world.has(Mutant::LateRowsConflict);
            (world.cells[number].ask_to_commit(term, session, fences) || world.has(Mutant::AskedAfterTerm))
                .then_some(())
        };
        self.run(ask).await
    }

    /// Has the writer commit the carrier, and then commits what is prepared. Returns whether it knows that both have happened.
    async fn commit_carried(&mut self) -> bool {
        let (number, id) = (self.number, self.id);
        let carry = async move |world: &World, term: &Term, _: &Session| parts::carry(world, number, term, id).await;
        self.run(carry).await == Ok(true) && self.commit_prepared().await
    }

    async fn until_settled(&self, id: Id) -> bool {
        let has_ended = || {
            let term = self.world.cells[self.number].term();
            term.urgent.set(Some(id));
            term.is_open() && term.node.prepared() & bit(id) == 0
        };
        self.world.soon(has_ended).await
    }

    async fn commit_prepared(&mut self) -> bool {
        let (number, id) = (self.number, self.id);
        let finish = async move |world: &World, term: &Term, _: &Session| {
            parts::end(world, number, term, (id, true), Mutant::LateCommitStands).then_some(())
        };
        self.run(finish).await.is_ok()
    }

    /// The deciding branch's answer was lost.
    async fn ask_outcome(&mut self, others: &[CellName]) -> Outcome<()> {
        let (world, number, id) = (Rc::clone(&self.world), self.number, self.id);
        self.session = None;
        world.pause(300).await;
        let decisions = || world.cells[number].term().newest().decisions;
        let has_row = || others.is_empty() || decisions().iter().any(|it| it & bit(id) != 0);
        world.soon(|| self.outcome().is_some()).await;
        match self.outcome() {
            Some(true) if world.has(Mutant::EndpointAsksForRow) && !has_row() => Outcome::Aborted(()),
            Some(true) => Outcome::Committed,
            Some(false) => Outcome::Aborted(()),
            None if world.has(Mutant::UnknownIsAbort) => Outcome::Aborted(()),
            None => Outcome::Unknown(()),
        }
    }

    /// What the nodes can say of the deciding branch's commit.
    fn outcome(&self) -> Option<bool> {
        let (term, has) = (&self.term, |database: Rc<Database>| {
            database.written & bit(self.id) != 0
        });
        let is_denied = term.node.is_up() && !term.node.has_voted(self.id) && !has(term.newest());
        match term.ended.get() {
            Some(end) if !self.is_final => Some(has(term.at(end))),
            _ if has(self.world.cells[self.number].term().standing()) => Some(true),
            Some(_) | None => is_denied.then_some(false),
        }
    }
}

/// Waits while a restore point or a read holds the decisions back.
async fn pass_hold(world: &World, session: &Session) -> Option<()> {
    let is_passed = || session.try_lock(Object::Decisions, Mode::Shared);
    world.soon(is_passed).await.then_some(())
}

impl Branch for Connection {
    type Error = ();

    fn cell(&self) -> CellName {
        self.world.cells[self.number].id
    }

    async fn vote(&mut self, id: Id) -> Result<Vote, ()> {
        self.id = id;
        let vote = match self.writes.ddl {
            None if self.writes.is_empty() && !self.holds_lock => Vote::Nothing,
            None => Vote::Provisional,
            Some(_) => Vote::Final,
        };
        let has_voted = move |it: &Session| vote == Vote::Nothing || it.try_lock(Object::Vote(id), Mode::Exclusive);
        self.run(async move |_, _, session| has_voted(session).then_some(()))
            .await?;
        // A deferred constraint fails.
        (!self.world.strikes(50)).then_some(vote).ok_or(())
    }

    fn carries(&self) -> bool {
        !self.world.runs(Workload::MixedVersions)
    }

    async fn prepare(&mut self, part @ PreparedBranch { id, kind, .. }: PreparedBranch) -> Result<(), ()> {
        let (world, number) = (Rc::clone(&self.world), self.number);
        if kind == CommitKind::Final && self.writes.ddl.is_some() {
            self.ask_to_commit().await?;
        }
        world.with_attempt(id, |it| it.part = Some(part));
        for node in world.cells[number].members.borrow().iter().filter(|it| it.is_up()) {
            node.admitted.update(|before| before | bit(id));
        }
        let commit = self.commit_as(Role::Part(world.number(part.deciding_cell)));
        let prepare = async move |world: &World, _: &Term, session: &Session| {
            if kind.is_final() && !world.has(Mutant::FinalPartAtPoint) {
                pass_hold(world, session).await?;
            }
            world.trace(number, format_args!("node {} prepares {id:?}", session.node.number));
            session.prepare(commit);
            world.aim.note(Step::Prepared, number);
            Some(())
        };
        self.run(prepare).await?;
        let term = Rc::clone(&self.term);
        let store = move |database: &mut Database| {
            database.stored |= bit(id);
            database.carried |= if kind == CommitKind::Carried { bit(id) } else { 0 };
        };
        let store = async move { (!term.is_shut()).then(|| term.commit(store)) };
        let commit = world.elsewhere(store).await.flatten().ok_or(())?;
        let is_certain = || self.term.certain.get() >= commit || world.has(Mutant::PreparedWithoutQuorum);
        world.soon(is_certain).await.then_some(()).ok_or(())
    }

    async fn decide(&mut self, parts: PreparedBranch, others: &[CellName]) -> Outcome<()> {
        let (world, number, id) = (Rc::clone(&self.world), self.number, self.id);
        let has_part = std::array::from_fn(|at| world.cells.get(at).is_some_and(|it| others.contains(&it.id)));
        let commit = self.commit_as(Role::Decides(has_part));
        let notifies = world.runs(Workload::Notifications) && world.choose(3) > 0;
        let is_carried = parts.kind == CommitKind::Carried && !others.is_empty() && !notifies;
        if commit.writes.ddl.is_some() && !is_carried && self.ask_to_commit().await.is_err() {
            return Outcome::Aborted(());
        }
        let decide = async move |world: &World, term: &Term, session: &Session| {
            if has_part.contains(&true) && !world.has(Mutant::DecidedWhileHeld) {
                pass_hold(world, session).await?;
            }
            if is_carried {
                session.prepare(commit);
                return Some(0);
            } else if commit.writes.ddl.is_some() {
                world.begin_final_commit(session).await?;
            }
            world.trace(number, format_args!("term {} commits {id:?}", term.number));
            world
                .aim
                .note(commit.writes.ddl.map_or(Step::Decided, |_| Step::ChangedSchema), number);
            session.end();
            Some(world.cells[number].commit(term, commit))
        };
        self.has_decided = true;
        let is_early = world.has(Mutant::SecondPhaseEarly) && !others.is_empty();
        let has_committed = match self.run(decide).await {
            Ok(_) if is_carried => self.commit_carried().await,
            Ok(commit) => world.soon(|| is_early || self.term.certain.get() >= commit).await,
            Err(()) => false,
        };
        match has_committed {
            true => Outcome::Committed,
            false => self.ask_outcome(others).await,
        }
    }

    async fn finish(&mut self, PreparedBranch { id, kind, .. }: PreparedBranch) {
        let is_done = match kind {
            CommitKind::Carried => self.commit_carried().await,
            CommitKind::Rows | CommitKind::Final => self.commit_prepared().await,
        };
        if is_done || self.world.has(Mutant::ToldBeforeFinished) {
            return;
        }
        self.is_seen = self.until_settled(id).await;
    }

    fn may_be_void(&self) -> bool {
        self.has_decided && !self.world.has(Mutant::UnlockedBeforeDropped)
    }

    async fn leave_to_writer(&mut self, PreparedBranch { id, .. }: PreparedBranch) {
        self.session = None;
        self.until_settled(id).await;
    }

    async fn release(&mut self) {
        self.session = None;
    }

    async fn roll_back(&mut self) {
        let (number, id) = (self.number, self.id);
        let end = async move |world: &World, term: &Term, session: &Session| {
            session.end();
            Some(parts::end(world, number, term, (id, false), Mutant::LateCommitStands))
        };
        self.run(end).await.ok();
    }
}
