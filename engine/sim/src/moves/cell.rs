//! A cell: the logs of its writers, and one peer.

use std::cell::{Cell as Shared, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use synapse_engine_identity::CellName;
use synapse_shard_map::{Placement, Shard, ShardSet, Version};

pub(super) const CELLS_MAX: usize = 3;
const SHARDS: u8 = 3;
pub(super) const KEYS: usize = 2 * SHARDS as usize;

/// Each write of a row sets a bit of its own.
pub(super) type Row = u128;
/// The bits above these are those of schema changes.
pub(super) const WRITES_MAX: u32 = 112;

pub(super) fn shards() -> impl Iterator<Item = Shard> {
    (0..SHARDS).map(Shard)
}

pub(super) fn shard_of(key: usize) -> Shard {
    shards().nth(key / 2).expect("each shard has two keys")
}

pub(super) fn keys_of(shards: ShardSet) -> impl Iterator<Item = usize> {
    (0..KEYS).filter(move |key| shards.contains(shard_of(*key)))
}

/// The database after a commit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Database {
    pub(super) placement: Placement,
    pub(super) rows: [Option<Row>; KEYS],
    /// How many of the peer's writes it has.
    pub(super) of_peer: usize,
    /// The bits that schema changes have set in all rows. No stream carries those changes.
    pub(super) schema: Row,
    /// For each other cell, the XOR of the ids of their transfers.
    pub(super) digests: [i64; CELLS_MAX],
}

impl Database {
    pub(super) fn update(&mut self, key: usize, write: Row) {
        *self.rows[key].get_or_insert(0) |= write;
    }

    pub(super) fn highest_id(&self) -> u32 {
        let all = self.rows.iter().flatten().fold(0, |all, row| all | row);
        Row::BITS - (all & ((1 << WRITES_MAX) - 1)).leading_zeros()
    }
}

/// What a server keeps outside of transactions.
#[derive(Default)]
pub(super) struct Server {
    pub(super) drained: Shared<Version>,
    /// The open transactions by their numbers, with the shard that each has locked for writing.
    pub(super) open: RefCell<BTreeMap<u64, Option<Shard>>>,
}

pub(super) struct Term {
    pub(super) log: RefCell<Vec<Database>>,
    /// The last commit that a quorum has.
    pub(super) certain: Shared<usize>,
    pub(super) server: Server,
}

impl Term {
    fn after(log: Vec<Database>) -> Rc<Self> {
        Rc::new(Term {
            certain: Shared::new(log.len() - 1),
            log: RefCell::new(log),
            server: Server::default(),
        })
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
}

pub(super) struct Cell {
    pub(super) id: CellName,
    pub(super) terms: RefCell<Vec<Rc<Term>>>,
    pub(super) peer: Server,
    /// The last commit that the peer has applied. It applies only certain ones.
    pub(super) applied: Shared<usize>,
    /// The commits of the peer's own port. They are never void, and can be late.
    pub(super) of_peer: RefCell<Vec<(usize, Row)>>,
}

impl Cell {
    /// The first cell begins with all rows.
    pub(super) fn new(number: usize) -> Self {
        let id = format!("c{number}").parse().expect("it is a name");
        let placement = Placement {
            cell: id,
            version: Version(0),
            serves: shards().filter(|_| number == 0).collect(),
            moving: None,
        };
        let first = Database {
            placement,
            rows: [(number == 0).then_some(0); KEYS],
            of_peer: 0,
            schema: 0,
            digests: [0; CELLS_MAX],
        };
        Cell {
            id,
            terms: RefCell::new(vec![Term::after(vec![first])]),
            peer: Server::default(),
            applied: Shared::new(0),
            of_peer: RefCell::default(),
        }
    }

    pub(super) fn term(&self) -> Rc<Term> {
        Rc::clone(self.terms.borrow().last().expect("a cell begins with a writer"))
    }

    /// That of a writer, or else the peer's.
    pub(super) fn server<'c>(&'c self, writer: Option<&'c Term>) -> &'c Server {
        writer.map_or(&self.peer, |term| &term.server)
    }

    /// What a snapshot shows on a writer, or else on the peer.
    pub(super) fn database(&self, writer: Option<&Term>) -> Database {
        writer.map_or_else(|| self.term().at(self.applied.get()), Term::newest)
    }

    /// Only a move waits for every peer. So one may lack all that has come since the cell's last move.
    pub(super) fn of_slow_peer(&self, choose: impl Fn(usize) -> usize) -> Database {
        let (term, applied) = (self.term(), self.applied.get());
        let log = &term.log.borrow()[..=applied];
        let since = log.iter().rev().take_while(|it| it.placement.moving.is_none()).count();
        log[applied - choose(since)]
    }

    /// The next writer inherits all that is certain, and perhaps more.
    pub(super) fn fail_over(&self, choose: impl Fn(usize) -> usize) {
        let last = self.term();
        let end = last.end() - choose(last.end() - last.certain.get() + 1);
        self.terms
            .borrow_mut()
            .push(Term::after(last.log.borrow()[..=end].to_vec()));
    }

    pub(super) fn has_settled(&self) -> bool {
        let term = self.term();
        self.applied.get() == term.end() && term.newest().of_peer == self.of_peer.borrow().len()
    }

    pub(super) fn replicate(&self, choose: impl Fn(usize) -> usize) {
        let term = self.term();
        let advance = |position: &Shared<usize>, to: usize| position.set(to - choose(to - position.get() + 1));
        advance(&term.certain, term.end());
        advance(&self.applied, term.certain.get());
        if let Some((key, write)) = self
            .of_peer
            .borrow()
            .get(term.newest().of_peer)
            .filter(|_| choose(4) == 0)
        {
            term.commit(|database| {
                database.update(*key, *write);
                database.of_peer += 1;
            });
        }
    }
}
