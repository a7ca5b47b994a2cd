//! A cell: its members, the logs of its writers, and the commits that have yet to reach the present one.

use std::cell::{Cell as Shared, RefCell};
use std::rc::Rc;

use synapse_engine_cluster::succession::majority;
use synapse_engine_identity::CellName;
use synapse_shard_twophase::Id;

use super::database::{Commit, Database, Ddl, Writes};
use super::loans::Sequence;
use super::server::{Health, Mode, Node, Object, Session};
use crate::tasks::Waiting;

/// How far a term has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gate {
    /// The cell's writer ends the prepared branches that it has inherited.
    Settling,
    Open,
    /// The cell's writer runs no statement any more.
    Shut,
    /// The writer has rolled back its prepared branches too, and a successor can inherit all its commits.
    Closed,
}

pub(super) struct Term {
    pub(super) number: usize,
    pub(super) node: Rc<Node>,
    /// The log begins with all that stands of earlier terms.
    log: RefCell<Vec<Rc<Database>>>,
    /// The last commit that a quorum has.
    pub(super) certain: Shared<usize>,
    /// Whether its cell has lost its writer, which need not know that. No further commit becomes certain.
    pub(super) is_lost: Shared<bool>,
    /// The last commit that the next writer has inherited.
    pub(super) ended: Shared<Option<usize>>,
    /// The writer's last commit before that. Its lease had lapsed by then, so no reader sees a later one.
    leased: Shared<Option<usize>>,
    pub(super) gate: Shared<Gate>,
    /// The commits that no failover makes void, with their places in the log.
    lasting: RefCell<Vec<(usize, Late)>>,
    /// The prepared branch that an endpoint waits for.
    pub(super) urgent: Shared<Option<Id>>,
    /// The attempt at a restore point for which it was held last, and the hold while that lasts.
    pub(super) held: RefCell<(usize, Option<Session>)>,
    pub(super) sequence: Sequence,
}

/// A commit that cannot become void: a final one, or one on a server's own port. It is lost only with its node.
pub(super) struct Late {
    pub(super) commit: Commit,
    pub(super) node: Rc<Node>,
}

/// The last transaction that has got a cell's DDL lock.
struct Turn {
    node: Rc<Node>,
    pid: u32,
    ddl: Ddl,
    /// The term with which it ends, unless it asks to commit.
    term: Option<usize>,
    /// Once it has asked: whether the next writer has to fence the sharded table.
    asked: Option<bool>,
}

pub(super) struct Cell {
    pub(super) id: CellName,
    pub(super) members: RefCell<Vec<Rc<Node>>>,
    pub(super) terms: RefCell<Vec<Rc<Term>>>,
    /// The late commits that the present writer lacks.
    pub(super) late: RefCell<Vec<Late>>,
    turn: RefCell<Option<Turn>>,
    /// Woken when its writer is lost.
    pub(super) loss: Waiting,
}

impl Term {
    fn new(number: usize, node: &Rc<Node>, log: Vec<Rc<Database>>) -> Rc<Self> {
        node.own_term.set(Some(number));
        Rc::new(Term {
            number,
            node: Rc::clone(node),
            certain: Shared::new(log.len() - 1),
            log: RefCell::new(log),
            is_lost: Shared::new(false),
            ended: Shared::new(None),
            leased: Shared::new(None),
            gate: Shared::new(Gate::Settling),
            lasting: RefCell::default(),
            urgent: Shared::new(None),
            held: RefCell::default(),
            sequence: Sequence::default(),
        })
    }

    pub(super) fn is_present(&self) -> bool {
        self.ended.get().is_none()
    }

    pub(super) fn is_open(&self) -> bool {
        self.gate.get() == Gate::Open
    }

    pub(super) fn is_shut(&self) -> bool {
        matches!(self.gate.get(), Gate::Shut | Gate::Closed)
    }

    pub(super) fn end(&self) -> usize {
        self.log.borrow().len() - 1
    }

    pub(super) fn at(&self, commit: usize) -> Rc<Database> {
        Rc::clone(&self.log.borrow()[commit])
    }

    pub(super) fn newest(&self) -> Rc<Database> {
        self.at(self.end())
    }

    pub(super) fn standing(&self) -> Rc<Database> {
        self.at(self.certain.get())
    }

    /// A provisional commit. Others see it at once, as they do after its wait for the quorum was cancelled.
    pub(super) fn commit(&self, change: impl FnOnce(&mut Database)) -> usize {
        let mut database = Rc::new(*self.newest());
        change(Rc::make_mut(&mut database));
        self.log.borrow_mut().push(database);
        self.end()
    }
}

impl Cell {
    pub(super) fn new(members: Vec<Rc<Node>>, first: Database) -> Self {
        Cell {
            id: first.placement.cell,
            terms: RefCell::new(vec![Term::new(0, &members[0], vec![Rc::new(first)])]),
            members: RefCell::new(members),
            late: RefCell::default(),
            turn: RefCell::default(),
            loss: Waiting::default(),
        }
    }

    /// The latest one.
    pub(super) fn term(&self) -> Rc<Term> {
        Rc::clone(self.terms.borrow().last().expect("a cell begins with a writer"))
    }

    /// What a snapshot on this node shows.
    pub(super) fn database(&self, node: &Node) -> Rc<Database> {
        match node.own_term.get() {
            Some(number) => {
                let term = &self.terms.borrow()[number];
                term.at(term.leased.get().unwrap_or(term.end()))
            }
            None => self.term().at(node.applied.get()),
        }
    }

    pub(super) fn has_majority(&self) -> bool {
        let members = self.members.borrow();
        members.iter().filter(|it| it.is_up()).count() >= majority(members.len())
    }

    pub(super) fn has_all_members(&self) -> bool {
        self.members.borrow().iter().all(|it| it.is_up())
    }

    /// A client's commit on a writer, without a carrier.
    pub(super) fn commit(&self, term: &Term, commit: Commit) -> usize {
        let (place, node) = (term.commit(|database| database.apply(&commit)), Rc::clone(&term.node));
        match (commit.writes.ddl, term.is_present()) {
            (None, _) => {}
            (Some(_), true) => term.lasting.borrow_mut().push((place, Late { commit, node })),
            (Some(_), false) => self.late.borrow_mut().push(Late { commit, node }),
        }
        place
    }

    /// The next writer inherits the log up to `end`.
    pub(super) fn fail_over(&self, successor: &Rc<Node>, end: usize) {
        let last = self.term();
        last.ended.set(Some(end));
        last.leased.set(Some(last.end()));
        let behind = last.lasting.take().into_iter().filter(|(place, _)| *place > end);
        let kept = behind
            .map(|(_, it)| it)
            .filter(|it| it.node.health.get() != Health::Removed);
        self.late.borrow_mut().extend(kept);
        let next = Term::new(last.number + 1, successor, last.log.borrow()[..=end].to_vec());
        self.terms.borrow_mut().push(next);
    }

    /// The late commit that the writer's applier can take now. It waits for locks as any transaction does.
    pub(super) fn next_late(&self) -> Option<usize> {
        self.late.borrow().iter().position(|Late { commit, node }| {
            let (term, rewrites) = (self.term(), commit.writes.ddl == Some(Ddl::Rewrites));
            let is_free = |object| term.node.is_free(object, Mode::Exclusive);
            let is_linked = node.is_up() && !term.is_lost.get();
            is_linked && (!rewrites || is_free(Object::Table)) && commit.writes.keys().map(Object::Row).all(is_free)
        })
    }

    /// The processes for whose locks the writer's applier waits with a late commit.
    pub(super) fn block_applier(&self) -> Vec<u32> {
        let (late, term) = (self.late.borrow(), self.term());
        let changes = late.iter().filter(|it| it.node.is_up()).map(|it| it.commit.writes);
        let holders = |writes: Writes| {
            let is_needed = |it| {
                it == Object::Table && writes.ddl == Some(Ddl::Rewrites)
                    || writes.keys().any(|key| it == Object::Row(key))
            };
            term.node.holders(is_needed)
        };
        changes.flat_map(holders).collect()
    }

    pub(super) fn apply_late(&self, at: usize) -> Commit {
        let (late, term) = (self.late.borrow_mut().remove(at), self.term());
        let (commit, place) = (late.commit, term.commit(|database| database.apply_late(&late.commit)));
        term.lasting.borrow_mut().push((place, late));
        commit
    }

    /// Gives a writer's transaction the DDL lock and its fences, or refuses them. `schema` simulates the rounds behind that.
    pub(super) fn take_turn(&self, term: &Term, session: &Session, ddl: Ddl, ends_with_term: bool) -> bool {
        let have_answered = self.has_all_members() || ddl == Ddl::Adds && self.has_majority();
        let is_granted = have_answered && !term.is_lost.get() && !self.has_turn();
        if is_granted {
            self.turn.replace(Some(Turn {
                node: Rc::clone(&session.node),
                pid: session.pid,
                ddl,
                term: ends_with_term.then_some(term.number),
                asked: None,
            }));
        }
        is_granted
    }

    /// The metadata log orders this request and the end of the term. Returns whether it has come first.
    pub(super) fn ask_to_commit(&self, term: &Term, session: &Session, fences: bool) -> bool {
        let mut turn = self.turn.borrow_mut();
        let own = turn.as_mut().filter(|it| it.pid == session.pid && term.is_present());
        own.map(|it| it.asked = Some(fences)).is_some()
    }

    fn has_ended(&self, term: Option<usize>) -> bool {
        term.is_some_and(|it| !self.terms.borrow()[it].is_present())
    }

    /// A DDL lock ends when its commit stands, when its node says that there is none, or with its term. A stored branch
    /// keeps it.
    pub(super) fn has_turn(&self) -> bool {
        let (term, mut turn) = (self.term(), self.turn.borrow_mut());
        let is_over = |it: &mut Turn| {
            let (node, pid) = (&it.node, it.pid);
            let may_come = term.newest().turn == pid || self.late.borrow().iter().any(|it| it.commit.pid == pid);
            let has_ended = node.health.get() == Health::Removed || node.is_up() && !node.has(pid);
            let is_revoked = it.asked.is_none() && self.has_ended(it.term);
            term.standing().turn == pid || has_ended && !may_come || is_revoked
        };
        let now = term.standing();
        let stores_carried = now.stored & now.carried & !now.committed != 0;
        turn.take_if(|it| !stores_carried && is_over(it));
        turn.is_some() || stores_carried
    }

    /// The node of a holder of the DDL lock that has asked to commit, with an outcome that is not known.
    pub(super) fn late_turn(&self) -> Option<u32> {
        let turn = self.has_turn().then(|| self.turn.borrow())?;
        turn.as_ref().filter(|it| it.asked.is_some()).map(|it| it.node.number)
    }

    /// Whether that is of an earlier term.
    pub(super) fn awaits_late_commit(&self) -> bool {
        self.has_turn()
            && self
                .turn
                .borrow()
                .as_ref()
                .is_some_and(|it| it.asked.is_some() && self.has_ended(it.term))
    }

    /// Whether only appliers may write the sharded table on this node.
    pub(super) fn is_fenced(&self, node: &Node) -> bool {
        let fences = |it: &Turn| {
            it.ddl == Ddl::Rewrites && it.node.number != node.number
                || it.asked == Some(true) && self.has_ended(it.term)
        };
        self.has_turn() && self.turn.borrow().as_ref().is_some_and(fences)
    }
}
