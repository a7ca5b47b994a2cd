//! Restore points. A cell's archive is that of its writer, or that of a peer.

use std::rc::Rc;
use std::time::Duration;

use synapse_engine_identity::CellName;
use synapse_shard_map::ShardSet;
use synapse_shard_twophase::{Id, Point, mark_all};

use super::cell::Term;
use super::database::{Database, Set, bit, ids, shards};
use super::server::{Mode, Object, Session};
use super::verdict::Seen;
use super::world::World;
use super::writer::Writer;
use super::{Event, Law, Mutant};

/// The server ends a hold after this time.
const HOLD_MAX: Duration = Duration::from_micros(1_000);

struct Attempt {
    world: Rc<World>,
    number: usize,
}

pub(super) async fn keep(world: Rc<World>) {
    let (cells, _under_way) = (Vec::from_iter(world.cells.iter().map(|it| it.id)), world.under_way());
    for number in (1..).take_while(|_| !world.is_calm()) {
        world.pause(700).await;
        let attempt = Attempt {
            world: Rc::clone(&world),
            number,
        };
        if let Ok(marks) = mark_all(&attempt, &cells).await {
            world.trace(0, format_args!("restore point {number}"));
            let seen = Seen::of(&Vec::from_iter(marks.into_iter().enumerate()), shards().collect());
            world.require(Law::WholeAtThePoint, seen.is_some());
            world.points.borrow_mut().extend(seen);
            world.count(Event::Point, true);
        }
    }
}

/// The prepared branches that `synapse.distributed_transactions` shows.
fn unfinished(term: &Term) -> Set {
    let now = term.newest();
    (now.stored | term.node.prepared()) & !now.committed
}

fn let_go(term: &Term, number: usize) -> Option<Session> {
    let (of, hold) = &mut *term.held.borrow_mut();
    hold.take_if(|_| *of == number)
}

impl Attempt {
    async fn on_writer<T: 'static>(
        &self,
        cell: CellName,
        step: impl AsyncFnOnce(Writer) -> Option<T> + 'static,
    ) -> Result<T, ()> {
        let world = Rc::clone(&self.world);
        let done = self
            .world
            .elsewhere(async move { step(Writer::asked(&world, cell)?).await });
        done.await.flatten().ok_or(())
    }
}

impl Point for Attempt {
    type Error = ();
    /// The shards that it serves.
    type Placement = ShardSet;
    /// What the archive has.
    type Marks = Rc<Database>;

    async fn hold(&self, cell: CellName) -> Result<(ShardSet, Vec<Id>), ()> {
        let number = self.number;
        let hold = async move |Writer { world, term, .. }| {
            let session = world.connect(&term.node);
            world
                .soon(|| session.try_lock(Object::Decisions, Mode::Exclusive))
                .await
                .then_some(())?;
            session.try_lock(Object::Placement, Mode::Shared).then_some(())?;
            let now = term.newest();
            let is_final = |id| world.with_attempt(id, |it| it.part.is_some_and(|it| it.kind.is_final()));
            if ids(now.stored & !now.committed).any(is_final) && !world.has(Mutant::FinalPartAtPoint) {
                return None;
            }
            term.held.replace((number, Some(session)));
            let server = Rc::clone(&world);
            world.spawn(async move {
                server.tasks.sleep(HOLD_MAX).await;
                let_go(&term, number);
                server.changed.wake();
            });
            Some((now.placement.serves, now.decisions.into_iter().flat_map(ids).collect()))
        };
        self.on_writer(cell, hold).await
    }

    async fn require_all(&self, served: Vec<ShardSet>) -> Result<(), ()> {
        let are_served = shards().all(|shard| served.iter().any(|it| it.contains(shard)));
        are_served.then_some(()).ok_or(())
    }

    async fn mark(&self, cell: CellName, decided: &[Id]) -> Result<Rc<Database>, ()> {
        let (number, decided) = (self.number, decided.iter().fold(0, |all, id| all | bit(*id)));
        let mark = async move |writer: Writer| {
            let Writer { world, term, .. } = &writer;
            (term.held.borrow().0 == number).then_some(())?;
            let others = (unfinished(term) & !decided).count_ones();
            let has_them = || match world.has(Mutant::AnyPartsAwaited) {
                true => unfinished(term).count_ones() <= others,
                false => unfinished(term) & decided == 0 || world.has(Mutant::MarkedWithoutPart),
            };
            world.soon(has_them).await.then_some(())?;
            let position = term.end();
            world.pause(if world.strikes(10) { 300 } else { 5 }).await;
            if world.choose(2) == 0 {
                return Some(term.newest());
            }
            // A peer can have the late commits before the writer.
            writer.is_soon_certain(position).await.then_some(())?;
            let (mut of_peer, late) = (*term.standing(), writer.cell().late.borrow());
            late.iter()
                .filter(|it| it.node.is_up())
                .for_each(|it| of_peer.apply_late(&it.commit));
            Some(Rc::new(of_peer))
        };
        self.on_writer(cell, mark).await
    }

    async fn release(&self, cell: CellName) -> Result<(), ()> {
        let number = self.number;
        let release = async move |writer: Writer| {
            let Writer { world, term, .. } = &writer;
            (let_go(term, number).is_some_and(|it| it.is_alive()) || world.has(Mutant::LapseUnseen)).then_some(())?;
            let commit = term.commit(|_| ());
            (world.has(Mutant::ReleasedWithoutQuorum) || writer.is_soon_certain(commit).await).then_some(())
        };
        self.on_writer(cell, release).await
    }
}
