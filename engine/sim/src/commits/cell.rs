//! A cell: the logs of its writers, and what their servers have open.

use std::cell::{Cell as Shared, RefCell};
use std::rc::{Rc, Weak};

use synapse_engine_identity::CellName;
use synapse_shard_span::Id;

pub(super) const CELLS_MAX: usize = 3;

/// Each transaction has a bit.
pub(super) type Set = u128;

pub(super) fn bit(id: Id) -> Set {
    1 << id.0
}

pub(super) fn ids(set: Set) -> impl Iterator<Item = Id> {
    let rests = std::iter::successors(Some(set), |rest| Some(rest & rest.checked_sub(1)?));
    rests
        .filter(|rest| *rest != 0)
        .map(|rest| Id(rest.trailing_zeros().into()))
}

/// The database after a commit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Database {
    pub(super) written: Set,
    pub(super) doubled: Set,
    pub(super) rewritten: Set,
    pub(super) stored: Set,
    /// The parts whose commit has left its row.
    pub(super) committed: Set,
    /// For each other cell.
    pub(super) decisions: [Set; CELLS_MAX],
}

impl Database {
    pub(super) fn write(&mut self, id: Id) {
        self.doubled |= self.written & bit(id);
        self.written |= bit(id);
    }
}

#[derive(Default)]
pub(super) struct Term {
    pub(super) number: usize,
    log: RefCell<Vec<Database>>,
    /// The last commit that a quorum has.
    pub(super) certain: Shared<usize>,
    /// The last commit that the next writer has inherited.
    pub(super) ended: Shared<Option<usize>>,
    pub(super) is_open: Shared<bool>,
    /// The part that an endpoint waits for.
    pub(super) urgent: Shared<Option<Id>>,
    /// A transaction ends with the last statement of its connection.
    pub(super) voted: RefCell<Vec<(Id, Weak<()>)>>,
    pub(super) prepared: Shared<Set>,
}

impl Term {
    fn after(number: usize, inherited: Database) -> Rc<Self> {
        Rc::new(Term {
            number,
            log: RefCell::new(vec![inherited]),
            ..Term::default()
        })
    }

    pub(super) fn is_present(&self) -> bool {
        self.ended.get().is_none()
    }

    pub(super) fn end(&self) -> usize {
        self.log.borrow().len() - 1
    }

    pub(super) fn at(&self, commit: usize) -> Database {
        self.log.borrow()[commit]
    }

    pub(super) fn newest(&self) -> Database {
        self.at(self.end())
    }

    pub(super) fn commit(&self, change: impl FnOnce(&mut Database)) -> usize {
        let mut database = self.newest();
        change(&mut database);
        self.log.borrow_mut().push(database);
        self.end()
    }

    pub(super) fn has_open(&self, id: Id) -> bool {
        let voted = self.voted.borrow();
        voted
            .iter()
            .any(|(it, connection)| *it == id && connection.strong_count() > 0)
    }

    /// Returns whether it was open.
    pub(super) fn close(&self, id: Id) -> bool {
        let was_open = self.has_open(id);
        self.voted.borrow_mut().retain(|(it, _)| *it != id);
        was_open
    }
}

pub(super) struct Cell {
    pub(super) id: CellName,
    pub(super) terms: RefCell<Vec<Rc<Term>>>,
}

impl Cell {
    pub(super) fn new(number: usize) -> Self {
        Cell {
            id: ["main", "b", "c"][number].parse().expect("it is a name"),
            terms: RefCell::new(vec![Term::after(0, Database::default())]),
        }
    }

    pub(super) fn term(&self) -> Rc<Term> {
        Rc::clone(self.terms.borrow().last().expect("a cell begins with a writer"))
    }

    /// The next writer inherits all that is certain, and perhaps more.
    pub(super) fn fail_over(&self, choose: impl Fn(usize) -> usize) {
        let last = self.term();
        let end = last.end() - choose(last.end() - last.certain.get() + 1);
        last.ended.set(Some(end));
        self.terms.borrow_mut().push(Term::after(last.number + 1, last.at(end)));
    }

    pub(super) fn has_settled(&self) -> bool {
        let term = self.term();
        term.certain.get() == term.end()
    }

    /// Ends a prepared part. With `is_late`, a former writer's commit is not void.
    pub(super) fn end_part(&self, term: &Term, id: Id, commits: bool, is_late: bool) -> bool {
        let was_prepared = term.prepared.replace(term.prepared.get() & !bit(id)) & bit(id) != 0;
        if was_prepared && commits {
            let present = self.term();
            if is_late { &present } else { term }.commit(|database| {
                database.write(id);
                database.committed |= bit(id);
            });
        }
        was_prepared
    }
}
