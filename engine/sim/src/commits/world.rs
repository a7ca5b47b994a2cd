//! The checks that see all cells.

use std::cell::{Cell as Shared, RefCell};
use std::rc::Rc;

use synapse_engine_identity::CellName;
use synapse_shard_span::{Outcome, Part};

use super::cell::{CELLS_MAX, Cell, Set};
use super::{Counts, Law, Mutant, read};
use crate::rng::Rng;
use crate::storm::Storm;

/// A commit that an endpoint has begun.
pub(super) struct Attempt {
    /// The cells in which it has written.
    pub(super) cells: Vec<usize>,
    pub(super) is_of_all_cells: bool,
    pub(super) part: Option<Part>,
    pub(super) told: Option<Outcome<()>>,
}

pub(super) struct World {
    storm: Rc<Storm>,
    pub(super) cells: Vec<Cell>,
    pub(super) attempts: RefCell<Vec<Attempt>>,
    /// For each cell, the commits that clients were told of without a warning.
    pub(super) promised: RefCell<[Set; CELLS_MAX]>,
    /// For each restore point, the transactions of each cell.
    pub(super) points: RefCell<Vec<Vec<Set>>>,
    /// The same for each accepted read.
    pub(super) reads: RefCell<Vec<Vec<Set>>>,
    /// How many reads were not accepted.
    pub(super) rejected: Shared<usize>,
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
            attempts: RefCell::default(),
            promised: RefCell::default(),
            points: RefCell::default(),
            reads: RefCell::default(),
            rejected: Shared::new(0),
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

    pub(super) fn number(&self, cell: CellName) -> usize {
        self.cells.iter().position(|it| it.id == cell).expect("it is a cell")
    }

    pub(super) fn is_at_rest(&self) -> bool {
        self.cells.iter().all(|cell| {
            let (term, last) = (cell.term(), cell.term().newest());
            let left = last.stored | last.committed | term.prepared.get();
            let is_whole = cell.has_settled() && !cell.has_silent_member();
            term.is_open.get() && is_whole && left == 0 && last.decisions == [0; CELLS_MAX]
        })
    }

    /// The laws about rows come first, because what clients see follows from them.
    pub(super) fn verdict(&self) -> Result<Counts, Law> {
        let (mut counts, last) = (
            Counts::default(),
            Vec::from_iter(self.cells.iter().map(|it| it.term().newest())),
        );
        let mut are_reads_whole = true;
        for (number, attempt) in self.attempts.borrow().iter().enumerate() {
            let has = Vec::from_iter(attempt.cells.iter().map(|cell| last[*cell].written >> number & 1 == 1));
            let (some, all) = (has.contains(&true), !has.contains(&false));
            if some && !all || last.iter().any(|it| it.doubled != 0) {
                return Err(Law::AllOrNothing);
            }
            self.require(
                Law::OneSchema,
                !(some && attempt.is_of_all_cells) || has.len() == last.len(),
            );
            let is_whole = |seen: &Vec<Set>| {
                let count = attempt.cells.iter().filter(|it| seen[**it] >> number & 1 == 1).count();
                count == 0 || count == has.len() && all
            };
            self.require(Law::WholeAtThePoint, self.points.borrow().iter().all(is_whole));
            // A writer shows a commit of its cell alone that becomes void, to these reads as to any.
            are_reads_whole &= has.len() < 2 || self.reads.borrow().iter().all(is_whole);
            match attempt.told {
                Some(Outcome::Committed) if !all => return Err(Law::OutcomeIsTrue),
                Some(Outcome::Aborted(())) if some => return Err(Law::OutcomeIsTrue),
                Some(_) | None => {}
            }
            counts.committed += usize::from(has.len() > 1 && all);
            counts.aborted += usize::from(has.len() > 1 && !all);
        }
        self.require(Law::WholeOrNotAtAll, are_reads_whole);
        self.require(Law::ReadsAgreeAgain, read::agree_at_rest(self, &last));
        (counts.accepted, counts.rejected) = (self.reads.borrow().len(), self.rejected.get());
        counts.points = self.points.borrow().len();
        counts.rewritten = last.iter().map(|it| it.rewritten.count_ones() as usize).sum();
        counts.late = self.cells.iter().map(|it| it.late.get()).sum();
        counts.failovers = self.cells.iter().map(|it| it.term().number).sum();
        self.broken.get().map_or(Ok(counts), Err)
    }
}
