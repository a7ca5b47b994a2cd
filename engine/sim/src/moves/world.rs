//! Time, chance, and the checks that see all cells.

use std::cell::{Cell as Shared, RefCell};
use std::rc::Rc;
use std::time::Duration;

use synapse_shard_map::{ShardSet, Stage};

use super::cell::{Cell, KEYS, Row, shard_of, shards};
use super::{Counts, Law, Mutant, STORM};
use crate::rng::Rng;
use crate::tasks::{Owner, Tasks, Waiting};

pub(super) struct World {
    pub(super) tasks: Tasks,
    pub(super) changed: Waiting,
    pub(super) cells: Vec<Cell>,
    /// How many writes each row has been sent.
    pub(super) sent: RefCell<[u32; KEYS]>,
    /// The writes that a writer has acknowledged.
    pub(super) acknowledged: RefCell<[Row; KEYS]>,
    /// The number of the next transaction.
    pub(super) transactions: Shared<u64>,
    /// Commits and requests that are on their way.
    under_way: Shared<usize>,
    timeout: Duration,
    rng: RefCell<Rng>,
    mutant: Option<Mutant>,
    broken: Shared<Option<Law>>,
}

impl World {
    pub(super) fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        let mut rng = Rng::new(seed);
        World {
            tasks: Tasks::default(),
            changed: Waiting::default(),
            cells: (0..2 + rng.index(2)).map(Cell::new).collect(),
            sent: RefCell::default(),
            acknowledged: RefCell::default(),
            transactions: Shared::new(0),
            under_way: Shared::new(0),
            timeout: Duration::from_micros(rng.between(500, 4_000)),
            rng: RefCell::new(rng),
            mutant,
            broken: Shared::new(None),
        }
    }

    pub(super) fn has(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    pub(super) fn is_calm(&self) -> bool {
        self.tasks.now() > STORM
    }

    pub(super) fn choose(&self, bound: usize) -> usize {
        self.rng.borrow_mut().index(bound)
    }

    /// Whether a fault strikes that does so once in so many times.
    pub(super) fn strikes(&self, times: usize) -> bool {
        !self.is_calm() && self.choose(times) == 0
    }

    /// Tells the other tasks what this one has done, and lets time pass.
    pub(super) async fn pause(&self, typical_micros: u64) {
        self.changed.wake();
        let micros = self.rng.borrow_mut().latency(typical_micros).min(STORM / 3);
        self.tasks.sleep(Duration::from_micros(micros)).await;
    }

    /// Whether this comes true in time.
    pub(super) async fn soon(&self, mut is_true: impl FnMut() -> bool) -> bool {
        self.changed.wake();
        self.tasks
            .within(self.timeout, &self.changed, || is_true().then_some(()))
            .await
            .is_some()
    }

    /// Runs work in another process, where it goes on when the caller has given up or died.
    pub(super) async fn elsewhere<T: 'static>(self: &Rc<Self>, work: impl Future<Output = T> + 'static) -> Option<T> {
        let outcome = Rc::new(RefCell::new(None));
        let (world, sender) = (Rc::clone(self), Rc::clone(&outcome));
        self.under_way.update(|count| count + 1);
        self.tasks.spawn(Owner::World, async move {
            world.pause(if world.strikes(60) { 3_000 } else { 5 }).await;
            let done = work.await;
            world.pause(5).await;
            sender.replace(Some(done));
            world.under_way.update(|count| count - 1);
            world.changed.wake();
        });
        if !self.strikes(100) {
            self.soon(|| outcome.borrow().is_some()).await;
        }
        outcome.take()
    }

    pub(super) fn require(&self, law: Law, holds: bool) {
        self.broken.update(|first| first.or((!holds).then_some(law)));
    }

    /// A commit that is not certain may still become void, so the placement before it counts too.
    pub(super) fn check_placements(&self) {
        let (mut served, mut held) = (ShardSet::EMPTY, ShardSet::EMPTY);
        for term in self.cells.iter().map(Cell::term) {
            let certain = term.at(term.certain.get()).placement;
            let serves = certain.serves | term.newest().placement.serves;
            self.require(Law::OneOwner, served & serves == ShardSet::EMPTY);
            (served, held) = (served | serves, held | certain.holds());
        }
        self.require(Law::LastCopyStays, held == shards().collect());
        self.changed.wake();
    }

    pub(super) fn is_at_rest(&self) -> bool {
        let rests = |cell: &Cell| cell.has_settled() && cell.term().newest().placement.moving.is_none();
        self.under_way.get() == 0 && self.cells.iter().all(rests)
    }

    pub(super) fn verdict(&self) -> Result<Counts, Law> {
        let (mut counts, mut promised) = (Counts::default(), *self.acknowledged.borrow());
        for (key, write) in self.cells.iter().flat_map(|cell| cell.of_peer.take()) {
            promised[key] |= write;
        }
        counts.writes = promised.iter().map(|row| row.count_ones() as usize).sum();
        for cell in &self.cells {
            let term = cell.term();
            let last = term.newest();
            for (key, promised) in promised.into_iter().enumerate() {
                let wanted = last.placement.serves.contains(shard_of(key)).then_some(promised);
                self.require(
                    Law::NothingIsLeftBehind,
                    last.rows[key].map(|row| row & promised) == wanted,
                );
            }
            let mut stages = Vec::from_iter(term.log.borrow().iter().filter_map(|it| Some(it.placement.moving?.1)));
            stages.dedup();
            counts.moved += stages.iter().filter(|it| **it == Stage::Given).count();
            counts.undone += stages.iter().filter(|it| **it == Stage::Discarding).count();
            counts.failovers += cell.terms.borrow().len() - 1;
        }
        self.broken.get().map_or(Ok(counts), Err)
    }
}
