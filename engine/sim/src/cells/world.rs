//! The cells, and what only an observer of all of them knows.

use std::cell::{Cell as Shared, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use synapse_engine_identity::CellName;
use synapse_shard_map::{Placement, ShardSet, Version};
use synapse_shard_twophase::{Id, Name, Outcome, PreparedBranch};

use super::cell::Cell;
use super::cut::Archives;
use super::database::{CELLS_MAX, Database, KEYS, Set, Writes, shards};
use super::departures::Journeys;
use super::faults::Aim;
use super::feed::Feed;
use super::loans::Drawn;
use super::server::{Mode, Node, Object, Session};
use super::storm::Storm;
use super::verdict::Seen;
use super::{Broken, Counts, Event, Law, Mutant, Setup};
use crate::rng::Rng;
use crate::tasks::Owner;

/// Each runs in most seeds. Where one is missing, the others come further.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Workload {
    Moves,
    Schema,
    /// Some schema changes cannot be prepared in `main`.
    Notifications,
    /// A member of each cell knows no carriers.
    MixedVersions,
    /// An advisory lock guards one row.
    Locks,
    Reads,
    Points,
    OwnPorts,
    /// Cells draw from one sequence, which `main` lends.
    Loans,
    /// Clients also choose ids of that sequence themselves.
    ExplicitIds,
    /// Clients want the same values of a unique key.
    Claims,
    /// A row changes its shard key, while others write it without that.
    Departures,
    /// A consumer reads the change feed.
    Feed,
}

/// A commit that an endpoint has begun. Its id is its place among them.
pub(super) struct Attempt {
    /// For each cell.
    pub(super) writes: [Writes; CELLS_MAX],
    pub(super) part: Option<PreparedBranch>,
    pub(super) told: Option<Outcome<()>>,
    /// What clients had been told when it began to commit.
    pub(super) follows: [Set; KEYS + 1],
}

pub(super) struct World {
    storm: Rc<Storm>,
    pub(super) setup: Setup,
    workloads: Vec<Workload>,
    pub(super) cells: Vec<Cell>,
    pub(super) aim: Aim,
    pub(super) attempts: RefCell<Vec<Attempt>>,
    /// The key of each write on a server's own port, and its node.
    pub(super) direct: RefCell<Vec<(usize, Rc<Node>)>>,
    /// For each row, the commits that clients were told of without a warning.
    pub(super) promised: RefCell<[Set; KEYS + 1]>,
    /// The names that endpoints have given to processes.
    pub(super) names: RefCell<BTreeMap<u32, Name>>,
    pub(super) points: RefCell<Vec<Seen>>,
    /// How far all writers had come at some moments.
    pub(super) moments: RefCell<Vec<Archives>>,
    /// The reads that were accepted.
    pub(super) reads: RefCell<Vec<Seen>>,
    /// Where the sequence of [`ids`](super::ids) stands, and how often its node has heard all cells.
    pub(super) sequence: Shared<u32>,
    pub(super) looks: Shared<usize>,
    pub(super) drawn: RefCell<Drawn>,
    /// For each value of the unique key: the attempts that have claimed it.
    pub(super) claimants: RefCell<BTreeMap<u64, Set>>,
    pub(super) journeys: RefCell<Journeys>,
    pub(super) feed: RefCell<Feed>,
    numbers: Shared<u32>,
    counts: RefCell<Counts>,
    broken: RefCell<BTreeSet<Law>>,
}

impl std::ops::Deref for World {
    type Target = Rc<Storm>;

    fn deref(&self) -> &Rc<Storm> {
        &self.storm
    }
}

impl World {
    pub(super) fn new(seed: u64, setup: Setup) -> Self {
        use Workload::{Locks, MixedVersions, Moves, Notifications, OwnPorts, Points, Reads, Schema};
        let (mut rng, mut numbers) = (Rng::new(seed), 1..);
        let count = 2 + rng.index(CELLS_MAX - 1);
        let owners = Vec::from_iter(shards().map(|shard| (shard, rng.index(count))));
        let cell = |(number, name): (usize, &str)| {
            let placement = Placement {
                cell: name.parse().expect("it is a name"),
                version: Version(0),
                serves: owners.iter().filter(|it| it.1 == number).map(|it| it.0).collect(),
                moving: None,
            };
            let members = numbers.by_ref().take([1, 3, 3, 3][rng.index(4)]);
            Cell::new(members.map(|it| Node::new(it, 0)).collect(), Database::new(placement))
        };
        let cells = ["main", "b", "c"]
            .into_iter()
            .take(count)
            .enumerate()
            .map(cell)
            .collect();
        let shares = [
            (Moves, 75),
            (Schema, 60),
            (Notifications, 40),
            (MixedVersions, 20),
            (Locks, 30),
            (Reads, 60),
            (Points, 60),
            (OwnPorts, 50),
        ];
        let chosen = shares.iter().filter(|it| rng.percent(it.1)).map(|it| it.0);
        let by_seed = [
            (seed % 4 == 2, Workload::Loans),
            (seed % 8 == 6, Workload::ExplicitIds),
            (seed % 7 == 5, Workload::Claims),
            (seed % 5 == 4, Workload::Departures),
            (seed % 9 == 4, Workload::Feed),
        ];
        World {
            workloads: chosen.chain(by_seed.iter().filter(|it| it.0).map(|it| it.1)).collect(),
            storm: Storm::new(rng),
            setup,
            cells,
            aim: Aim::default(),
            attempts: RefCell::default(),
            direct: RefCell::default(),
            promised: RefCell::default(),
            names: RefCell::default(),
            points: RefCell::default(),
            moments: RefCell::default(),
            reads: RefCell::default(),
            sequence: Shared::new(0),
            looks: Shared::new(0),
            drawn: RefCell::default(),
            claimants: RefCell::default(),
            journeys: RefCell::default(),
            feed: RefCell::default(),
            numbers: Shared::new(numbers.start),
            counts: RefCell::default(),
            broken: RefCell::default(),
        }
    }

    pub(super) fn runs(&self, workload: Workload) -> bool {
        self.workloads.contains(&workload)
    }

    pub(super) fn has(&self, mutant: Mutant) -> bool {
        self.setup.mutant == Some(mutant)
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.tasks.spawn(Owner::World, task);
    }

    pub(super) fn trace(&self, cell: usize, what: fmt::Arguments) {
        if self.setup.trace {
            println!("{:>7} {:<4} {what}", self.tasks.now(), self.cells[cell].id.as_str());
        }
    }

    pub(super) fn require(&self, law: Law, holds: bool) {
        if !holds && self.broken.borrow_mut().insert(law) {
            self.trace(0, format_args!("broken: {law}"));
        }
    }

    pub(super) fn count(&self, event: Event, times: impl Into<u64>) {
        self.counts.borrow_mut().add(event, times.into());
    }

    /// For a node or a process.
    pub(super) fn next_number(&self) -> u32 {
        self.numbers.replace(self.numbers.get() + 1)
    }

    pub(super) fn connect(&self, node: &Rc<Node>) -> Session {
        Session::new(node, self.next_number())
    }

    /// Lets a final commit take its time. `None` if its server crashes meanwhile.
    pub(super) async fn begin_final_commit(&self, session: &Session) -> Option<()> {
        session.try_lock(Object::Committing, Mode::Shared).then_some(())?;
        self.pause(if self.strikes(8) { 600 } else { 2 }).await;
        session.node.has(session.pid).then_some(())
    }

    pub(super) fn number(&self, cell: CellName) -> usize {
        self.cells.iter().position(|it| it.id == cell).expect("it is a cell")
    }

    pub(super) fn with_attempt<T>(&self, id: Id, look: impl FnOnce(&mut Attempt) -> T) -> T {
        look(&mut self.attempts.borrow_mut()[usize::try_from(id.0).expect("there are few")])
    }

    /// What a commit adds to the digests. Real ids are random, and those of this world count up.
    pub(super) fn note(&self, id: Id) -> i64 {
        match self.setup.mutant {
            Some(Mutant::NoDigest) => 0,
            Some(Mutant::CountForDigest) => 1,
            Some(_) | None => Rng::new(id.0.cast_unsigned()).next().cast_signed(),
        }
    }

    /// A commit that is not certain may still become void, so the placement before it counts too.
    pub(super) fn check_placements(&self) {
        let (mut served, mut held) = (ShardSet::EMPTY, ShardSet::EMPTY);
        for term in self.cells.iter().map(Cell::term) {
            let standing = term.standing();
            let serves = standing.placement.serves | term.newest().placement.serves;
            self.require(Law::OneOwner, served & serves == ShardSet::EMPTY);
            (served, held) = (served | serves, held | standing.placement.holds());
        }
        self.require(Law::LastCopyStays, shards().all(|it| held.contains(it)));
        self.changed.wake();
    }

    pub(super) fn outcome(&self) -> Result<Counts, Broken> {
        let broken = self.broken.take();
        broken.is_empty().then(|| self.counts.take()).ok_or(Broken(broken))
    }
}
