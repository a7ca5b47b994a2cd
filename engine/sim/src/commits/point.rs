//! Restore points. A cell's archive is that of its writer, or that of a peer.

use std::rc::Rc;

use synapse_engine_identity::CellName;
use synapse_shard_span::{Id, Point, mark_all};

use super::Mutant;
use super::cell::{Set, Term, bit, ids};
use super::world::World;

/// The server ends a hold after so many microseconds.
const HOLD_MAX: u64 = 1_500;

struct Attempt {
    world: Rc<World>,
    number: usize,
}

pub(super) async fn keep(world: Rc<World>) {
    let cells = Vec::from_iter(world.cells.iter().map(|it| it.id));
    for number in (1..).take_while(|_| !world.is_calm()) {
        world.pause(1_000).await;
        let attempt = Attempt {
            world: Rc::clone(&world),
            number,
        };
        let marks = mark_all(&attempt, &cells).await;
        world.points.borrow_mut().extend(marks);
    }
}

/// The parts that `synapse.distributed_transactions` shows.
fn unfinished(term: &Term) -> Set {
    let now = term.newest();
    (now.stored | term.prepared.get()) & !now.committed
}

impl Attempt {
    /// Has a step run on the cell's writer, or now and then on the one before.
    async fn on_writer<T: 'static>(
        &self,
        cell: CellName,
        step: impl AsyncFnOnce(&World, usize, Rc<Term>) -> Option<T> + 'static,
    ) -> Result<T, ()> {
        let world = Rc::clone(&self.world);
        let done = self.world.elsewhere(async move {
            let (cell, back) = (world.number(cell), usize::from(world.strikes(20)));
            let term = Rc::clone(world.cells[cell].terms.borrow().iter().nth_back(back)?);
            step(&world, cell, term).await
        });
        done.await.flatten().ok_or(())
    }
}

impl Point for Attempt {
    type Error = ();
    type Placement = ();
    /// The transactions that the archive has.
    type Marks = Set;

    async fn hold(&self, cell: CellName) -> Result<((), Vec<Id>), ()> {
        let number = self.number;
        let hold = async move |world: &World, _, term: Rc<Term>| {
            let attempts = || world.attempts.borrow();
            let is_final =
                |id: Id| usize::try_from(id.0).is_ok_and(|it| attempts()[it].part.is_some_and(|it| it.is_final));
            if ids(unfinished(&term)).any(is_final) && !world.has(Mutant::FinalPartAtPoint) {
                return None;
            }
            term.held.set((number, world.tasks.now() + HOLD_MAX));
            world.pause(3).await;
            Some(((), term.newest().decisions.into_iter().flat_map(ids).collect()))
        };
        self.on_writer(cell, hold).await
    }

    async fn require_all(&self, _: Vec<()>) -> Result<(), ()> {
        Ok(())
    }

    async fn mark(&self, cell: CellName, decided: &[Id]) -> Result<Set, ()> {
        let decided = decided.iter().fold(0, |all, id| all | bit(*id));
        let number = self.number;
        let mark = async move |world: &World, cell: usize, term: Rc<Term>| {
            (term.held.get().0 == number).then_some(())?;
            let (cell, others) = (&world.cells[cell], (unfinished(&term) & !decided).count_ones());
            let has_them = || match world.has(Mutant::AnyPartsAwaited) {
                true => unfinished(&term).count_ones() <= others,
                false => unfinished(&term) & decided == 0 || world.has(Mutant::MarkedWithoutPart),
            };
            world.soon(has_them).await.then_some(())?;
            let position = term.end();
            world.pause(if world.strikes(10) { 300 } else { 5 }).await;
            if world.choose(2) == 0 {
                return Some(term.newest().written);
            }
            world.soon(|| term.certain.get() >= position).await.then_some(())?;
            Some(cell.of_peer().written)
        };
        self.on_writer(cell, mark).await
    }

    async fn release(&self, cell: CellName) -> Result<(), ()> {
        let number = self.number;
        let release = async move |world: &World, _, term: Rc<Term>| {
            let has_lasted = term.held.get().0 == number && term.is_held(world.tasks.now());
            term.held
                .update(|(of, until)| (of, if of == number { 0 } else { until }));
            (has_lasted || world.has(Mutant::LapseUnseen)).then_some(())?;
            let commit = term.commit(|_| ());
            let is_certain = || term.certain.get() >= commit || world.has(Mutant::ReleasedWithoutQuorum);
            world.soon(is_certain).await.then_some(())
        };
        self.on_writer(cell, release).await
    }
}
