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

fn bits(set: Set) -> impl Iterator<Item = usize> {
    let rests = std::iter::successors(Some(set), |rest| Some(rest & rest.checked_sub(1)?));
    rests
        .filter(|rest| *rest != 0)
        .map(|rest| rest.trailing_zeros() as usize)
}

pub(super) fn ids(set: Set) -> impl Iterator<Item = Id> {
    bits(set).map(|bit| Id(bit.try_into().expect("there are few")))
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
    /// What `synapse.past_commits` has of the two above. A transaction that came twice would leave again, as its id would.
    pub(super) past_parts: Set,
    pub(super) past_decisions: [Set; CELLS_MAX],
    /// Which of the cell's final commits it has.
    finals: [Set; 2],
}

/// What a commit does.
#[derive(Clone, Copy)]
pub(super) enum Change {
    /// For these other cells.
    Decides(Id, [bool; CELLS_MAX]),
    Finishes(Id),
    /// With the note that it leaves.
    Redoes(Id, Set),
}

/// A commit that cannot become void.
struct Final {
    change: Change,
    term: Rc<Term>,
    is_lost: bool,
}

/// The node of a term's writer.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Node {
    #[default]
    Answers,
    Silent,
    Removed,
}

impl Database {
    pub(super) fn apply(&mut self, change: Change) {
        let (Change::Decides(id, _) | Change::Finishes(id) | Change::Redoes(id, _)) = change;
        self.doubled |= self.written & bit(id);
        self.written |= bit(id);
        match change {
            Change::Decides(_, others) => {
                let sets = self.decisions.iter_mut().zip(others);
                sets.filter(|(_, has_part)| *has_part)
                    .for_each(|(set, _)| *set |= bit(id));
            }
            Change::Finishes(_) => self.committed |= bit(id),
            Change::Redoes(_, note) => {
                (self.rewritten, self.stored) = (self.rewritten | bit(id), self.stored & !bit(id));
                self.committed |= note;
            }
        }
    }

    fn has_final(&self, number: usize) -> bool {
        self.finals[number / 128] >> (number % 128) & 1 == 1
    }

    fn apply_final(&mut self, number: usize, change: Change) {
        self.finals[number / 128] |= 1 << (number % 128);
        self.apply(change);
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
    pub(super) node: Shared<Node>,
    /// For which attempt at a restore point it was held last, and until when.
    pub(super) held: Shared<(usize, u64)>,
    /// Until when it holds its decisions back for a read.
    pub(super) paused: Shared<u64>,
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

    pub(super) fn is_held(&self, now: u64) -> bool {
        now < self.held.get().1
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
    /// The transactions whose branch here has voted so.
    pub(super) votes_final: Shared<Set>,
    finals: RefCell<Vec<Final>>,
    /// How many of these have reached a later writer.
    pub(super) late: Shared<usize>,
}

impl Cell {
    pub(super) fn new(number: usize) -> Self {
        Cell {
            id: ["main", "b", "c"][number].parse().expect("it is a name"),
            terms: RefCell::new(vec![Term::after(0, Database::default())]),
            votes_final: Shared::new(0),
            finals: RefCell::default(),
            late: Shared::new(0),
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
        last.node.set(Node::Silent);
        self.terms.borrow_mut().push(Term::after(last.number + 1, last.at(end)));
    }

    pub(super) fn has_settled(&self) -> bool {
        let term = self.term();
        term.certain.get() == term.end() && self.missing_finals().next().is_none()
    }

    pub(super) fn commit(&self, term: &Rc<Term>, change: Change, is_final: bool) -> usize {
        if !is_final {
            return term.commit(|database| database.apply(change));
        }
        let (mut finals, is_lost) = (self.finals.borrow_mut(), term.node.get() == Node::Removed);
        let number = finals.len();
        finals.push(Final {
            change,
            term: Rc::clone(term),
            is_lost,
        });
        term.commit(|database| database.apply_final(number, change))
    }

    /// Those that the present writer lacks, and can get.
    fn missing_finals(&self) -> impl Iterator<Item = usize> {
        let (finals, has) = (self.finals.borrow(), self.term().newest().finals);
        let count = finals.len();
        let lacking = (0..)
            .step_by(128)
            .zip(has)
            .flat_map(|(first, set)| bits(!set).map(move |bit| first + bit));
        lacking
            .take_while(move |at| *at < count)
            .filter(move |at| !finals[*at].is_lost && finals[*at].term.node.get() != Node::Silent)
    }

    /// The database of a peer, which has got the late commits before the writer.
    pub(super) fn of_peer(&self) -> Database {
        let (term, finals) = (self.term(), self.finals.borrow());
        let mut database = term.at(term.certain.get());
        self.missing_finals().for_each(|at| database.apply(finals[at].change));
        database
    }

    pub(super) fn deliver_finals(&self) {
        for number in self.missing_finals() {
            let change = self.finals.borrow()[number].change;
            self.term().commit(|database| database.apply_final(number, change));
            self.late.update(|count| count + 1);
        }
    }

    pub(super) fn lose_finals_of(&self, removed: &Term) {
        let terms = self.terms.borrow();
        for (number, it) in self.finals.borrow_mut().iter_mut().enumerate() {
            let is_elsewhere = terms[removed.number + 1..]
                .iter()
                .any(|it| it.newest().has_final(number));
            it.is_lost |= it.term.number == removed.number && !is_elsewhere;
        }
    }

    pub(super) fn has_silent_member(&self) -> bool {
        self.terms.borrow().iter().any(|it| it.node.get() == Node::Silent)
    }

    /// Ends a prepared part. With `is_late`, a former writer's commit is not void.
    pub(super) fn end_part(&self, term: &Rc<Term>, id: Id, commits: bool, is_late: bool) -> bool {
        let was_prepared = term.prepared.replace(term.prepared.get() & !bit(id)) & bit(id) != 0;
        if was_prepared && commits {
            let (present, is_final) = (self.term(), self.votes_final.get() & bit(id) != 0);
            self.commit(if is_late { &present } else { term }, Change::Finishes(id), is_final);
        }
        was_prepared
    }
}
