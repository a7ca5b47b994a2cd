//! An endpoint, and its connection to one cell. The mutants are here, so the protocol has no switch for them.

use std::rc::Rc;

use synapse_engine_identity::CellName;
use synapse_shard_span::{Branch, Id, Outcome, Part, Vote, commit};

use super::cell::{Change, Node, Set, Term, bit};
use super::world::{Attempt, World};
use super::{Law, Mutant};

pub(super) async fn serve(world: Rc<World>) {
    while !world.is_calm() {
        world.pause(500).await;
        let (first, mut branches) = (world.choose(world.cells.len()), Vec::new());
        let changes_schema = world.choose(4) == 0;
        for cell in (0..world.cells.len()).cycle().skip(first).take(world.cells.len()) {
            let term = world.cells[cell].term();
            if term.is_open.get() {
                let promised = world.promised.borrow()[cell];
                world.require(Law::ToldIsSeen, term.newest().written & promised == promised);
                branches.push(Connection {
                    world: Rc::clone(&world),
                    writes: world.choose(6) > 0,
                    is_final: changes_schema && world.choose(4) > 0,
                    has_outbox: false,
                    alive: Some(Rc::new(())),
                    id: Id(0),
                    is_seen: true,
                    cell,
                    term,
                });
            }
        }
        let of_main = branches.iter().position(|it| it.cell == 0 && it.writes);
        let of_main = of_main.filter(|_| world.choose(4) == 0);
        if let Some(at) = of_main {
            branches[at].has_outbox = branches.iter().filter(|it| it.writes).count() < world.cells.len();
        }
        let (number, cells) = (world.attempts.borrow().len(), branches.iter().filter(|it| it.writes));
        if number >= Set::BITS as usize {
            return;
        }
        let id = Id(number.try_into().expect("there are few"));
        world.attempts.borrow_mut().push(Attempt {
            cells: cells.map(|it| it.cell).collect(),
            is_of_all_cells: of_main.is_some(),
            part: None,
            told: None,
        });
        let outcome = commit(id, &mut branches).await;
        world.attempts.borrow_mut()[number].told = Some(outcome);
        for branch in branches
            .iter()
            .filter(|it| it.writes && it.is_seen && outcome == Outcome::Committed)
        {
            world.promised.borrow_mut()[branch.cell] |= bit(id);
        }
    }
}

struct Connection {
    world: Rc<World>,
    cell: usize,
    term: Rc<Term>,
    writes: bool,
    is_final: bool,
    /// Whether it has made a change of all cells that some cell has not followed.
    has_outbox: bool,
    /// The server rolls back when the endpoint and its last statement have let go of this.
    alive: Option<Rc<()>>,
    id: Id,
    /// False if the client is warned that the cell does not show its part yet.
    is_seen: bool,
}

impl Connection {
    /// Without an answer the connection is closed.
    async fn run<T: 'static>(&mut self, statement: impl FnOnce(&Rc<Term>, &Rc<()>) -> T + 'static) -> Result<T, ()> {
        let (term, alive) = (Rc::clone(&self.term), self.alive.clone().ok_or(())?);
        let answer = self.world.elsewhere(async move { statement(&term, &alive) }).await;
        self.alive.take_if(|_| answer.is_none());
        answer.ok_or(())
    }

    /// The statement that follows fails if it still meets the hold of a restore point.
    async fn until_released(&self, heeds_hold: bool) {
        let is_free = || !heeds_hold || !self.term.is_held(self.world.tasks.now());
        self.world.soon(is_free).await;
    }

    /// What the nodes can say of the decider's commit.
    fn outcome(&self) -> Option<bool> {
        let (term, has) = (&self.term, |commit| self.term.at(commit).written & bit(self.id) != 0);
        let present = self.world.cells[self.cell].term();
        match term.ended.get() {
            Some(_) if self.is_final && present.at(present.certain.get()).written & bit(self.id) != 0 => Some(true),
            Some(_) if self.is_final => {
                (term.node.get() == Node::Answers && !term.has_open(self.id) && !has(term.end())).then_some(false)
            }
            Some(end) => Some(has(end)),
            None if has(term.certain.get()) => Some(true),
            None => (!term.has_open(self.id) && !has(term.end())).then_some(false),
        }
    }
}

impl Branch for Connection {
    type Error = ();

    fn cell(&self) -> CellName {
        self.world.cells[self.cell].id
    }

    async fn vote(&mut self, id: Id) -> Result<Vote, ()> {
        self.id = id;
        let vote = move |term: &Rc<Term>, alive: &Rc<()>| term.voted.borrow_mut().push((id, Rc::downgrade(alive)));
        self.run(vote).await?;
        let vote = match (self.writes, self.is_final) {
            (false, _) => Vote::Nothing,
            (true, false) => Vote::Provisional,
            (true, true) => Vote::Final,
        };
        if vote == Vote::Final {
            self.world.cells[self.cell]
                .votes_final
                .update(|before| before | bit(id));
        }
        // A deferred constraint fails.
        let is_refused = self.world.strikes(50) || self.has_outbox && !self.world.has(Mutant::OutboxLeft);
        (!is_refused).then_some(vote).ok_or(())
    }

    async fn prepare(&mut self, part @ Part { id, .. }: Part) -> Result<(), ()> {
        let number = usize::try_from(id.0).expect("there are few");
        self.world.attempts.borrow_mut()[number].part = Some(part);
        let (world, heeds_hold) = (
            Rc::clone(&self.world),
            part.is_final && !self.world.has(Mutant::FinalPartAtPoint),
        );
        self.until_released(heeds_hold).await;
        let prepare = move |term: &Rc<Term>, _: &Rc<()>| {
            term.close(id);
            let may = !(heeds_hold && term.is_held(world.tasks.now()));
            may.then(|| term.prepared.update(|before| before | bit(id)))
        };
        self.run(prepare).await?.ok_or(())?;
        let term = Rc::clone(&self.term);
        let stored = self
            .world
            .elsewhere(async move { term.commit(|database| database.stored |= bit(id)) });
        let commit = stored.await.ok_or(())?;
        let is_certain = || self.term.certain.get() >= commit || self.world.has(Mutant::PreparedWithoutQuorum);
        self.world.soon(is_certain).await.then_some(()).ok_or(())
    }

    async fn decide(&mut self, others: &[CellName]) -> Outcome<()> {
        let (world, id) = (Rc::clone(&self.world), self.id);
        let has_part = std::array::from_fn(|at| world.cells.get(at).is_some_and(|it| others.contains(&it.id)));
        let (there, cell, is_final) = (Rc::clone(&world), self.cell, self.is_final);
        let heeds_hold = !others.is_empty() && !world.has(Mutant::DecidedWhileHeld);
        let is_unpaused = || others.is_empty() || self.term.paused.get() <= world.tasks.now();
        world.soon(is_unpaused).await;
        self.until_released(heeds_hold).await;
        let decide = move |term: &Rc<Term>, _: &Rc<()>| {
            term.close(id);
            let may = !(heeds_hold && term.is_held(there.tasks.now()));
            may.then(|| there.cells[cell].commit(term, Change::Decides(id, has_part), is_final))
        };
        if let Ok(Some(commit)) = self.run(decide).await
            && (world.has(Mutant::SecondPhaseEarly) || world.soon(|| self.term.certain.get() >= commit).await)
        {
            return Outcome::Committed;
        }
        self.alive = None;
        world.pause(300).await;
        let has_row = || {
            world.cells[self.cell]
                .term()
                .newest()
                .decisions
                .iter()
                .any(|it| it & bit(id) != 0)
        };
        match world
            .soon(|| self.outcome().is_some())
            .await
            .then(|| self.outcome())
            .flatten()
        {
            Some(true) if world.has(Mutant::EndpointAsksForRow) && !has_row() => Outcome::Aborted(()),
            Some(true) => Outcome::Committed,
            Some(false) => Outcome::Aborted(()),
            None if world.has(Mutant::UnknownIsAbort) => Outcome::Aborted(()),
            None => Outcome::Unknown(()),
        }
    }

    async fn finish(&mut self, Part { id, .. }: Part) {
        let (world, cell) = (Rc::clone(&self.world), self.cell);
        let finish = move |term: &Rc<Term>, _: &Rc<()>| {
            world.cells[cell].end_part(term, id, true, world.has(Mutant::LateCommitStands))
        };
        if self.run(finish).await == Ok(true) || self.world.has(Mutant::ToldBeforeFinished) {
            return;
        }
        let has_ended = || {
            let term = self.world.cells[cell].term();
            term.urgent.set(Some(id));
            term.is_open.get() && term.prepared.get() & bit(id) == 0
        };
        self.is_seen = self.world.soon(has_ended).await;
    }

    async fn release(&mut self) {
        self.roll_back().await;
    }

    async fn roll_back(&mut self) {
        let (world, cell, id) = (Rc::clone(&self.world), self.cell, self.id);
        let end =
            move |term: &Rc<Term>, _: &Rc<()>| term.close(id) || world.cells[cell].end_part(term, id, false, false);
        self.run(end).await.ok();
    }
}
