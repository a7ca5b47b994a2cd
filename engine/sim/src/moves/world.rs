//! The checks that see all cells.

use std::cell::{Cell as Shared, RefCell};
use std::rc::Rc;

use synapse_shard_map::{ShardSet, Stage};

use super::cell::{CELLS_MAX, Cell, KEYS, Row, shard_of, shards};
use super::clients::Half;
use super::{Counts, Law, Mutant};
use crate::rng::Rng;
use crate::storm::Storm;

pub(super) struct World {
    storm: Rc<Storm>,
    pub(super) cells: Vec<Cell>,
    /// How many writes each row has been sent.
    pub(super) sent: RefCell<[u32; KEYS]>,
    /// The writes that a writer has acknowledged.
    pub(super) acknowledged: RefCell<[Row; KEYS]>,
    /// How many clients still work.
    pub(super) clients: Shared<usize>,
    /// The number of the next transaction.
    pub(super) transactions: Shared<u64>,
    /// Where the sequence of [`ids`](super::ids) stands, and how often its node has heard all cells.
    pub(super) sequence: Shared<u32>,
    pub(super) looks: Shared<usize>,
    pub(super) transfers: RefCell<Vec<[Half; 2]>>,
    /// Those of reads. The verdict adds the others.
    counts: RefCell<Counts>,
    mutant: Option<Mutant>,
    broken: Shared<Option<Law>>,
}

impl std::ops::Deref for World {
    type Target = Rc<Storm>;

    fn deref(&self) -> &Rc<Storm> {
        &self.storm
    }
}

impl World {
    pub(super) fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        let mut rng = Rng::new(seed);
        World {
            cells: (0..2 + rng.index(CELLS_MAX - 1)).map(Cell::new).collect(),
            sent: RefCell::default(),
            acknowledged: RefCell::default(),
            clients: Shared::new(4),
            transactions: Shared::new(0),
            sequence: Shared::new(0),
            looks: Shared::new(0),
            transfers: RefCell::default(),
            counts: RefCell::default(),
            storm: Storm::new(rng),
            mutant,
            broken: Shared::new(None),
        }
    }

    pub(super) fn has(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    pub(super) fn require(&self, law: Law, holds: bool) {
        self.broken.update(|first| first.or((!holds).then_some(law)));
    }

    pub(super) fn count(&self, add: impl FnOnce(&mut Counts)) {
        add(&mut self.counts.borrow_mut());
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
        self.clients.get() == 0 && self.cells.iter().all(rests)
    }

    pub(super) fn verdict(&self) -> Result<Counts, Law> {
        let (mut counts, mut promised) = (self.counts.take(), *self.acknowledged.borrow());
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
            let is_current = |row: &Row| row & last.schema == last.schema;
            self.require(Law::OneSchema, last.rows.iter().flatten().all(is_current));
            self.require(Law::IdsNeverMeet, self.sequence.get() >= last.highest_id());
            let mut stages = Vec::from_iter(term.log.borrow().iter().filter_map(|it| Some(it.placement.moving?.1)));
            stages.dedup();
            counts.moved += stages.iter().filter(|it| **it == Stage::Given).count();
            counts.undone += stages.iter().filter(|it| **it == Stage::Discarding).count();
            counts.failovers += cell.terms.borrow().len() - 1;
        }
        self.broken.get().map_or(Ok(counts), Err)
    }
}
