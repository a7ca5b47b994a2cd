//! What outlives a daemon: disks, servers, the network and the metadata log.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use synapse_engine_cluster::succession::majority;
use synapse_engine_cluster::terms::OwnTerm;
use synapse_engine_cluster::{Command, Founding, Profile, Reply, State};
use synapse_engine_failover::sequences::Reservation;
use synapse_engine_identity::{CellName, Incarnation, Origin, TxnId, VersionVector};
use synapse_wal_types::Lsn;

use super::Mutant;
use super::daemon::Daemon;
use super::sequence::Sequence;
use crate::history::History;
use crate::rng::Rng;
use crate::tasks::{Owner, Tasks};
use crate::write_fence::WriteFence;

pub(super) const FAILOVER_AFTER: Duration = Duration::from_secs(1);

pub(super) struct World {
    pub(super) mutant: Option<Mutant>,
    /// With it, each node has a higher priority than the one before.
    pub(super) return_after: Option<Duration>,
    pub(super) tasks: Tasks,
    pub(super) rng: RefCell<Rng>,
    /// The cell of `nodes`. If that is not `main`, [`other_cell`](super::other_cell) stands for `main`.
    pub(super) cell: CellName,
    pub(super) nodes: Vec<Node>,
    /// The state after each command.
    pub(super) log: RefCell<Vec<Arc<State>>>,
    /// The directions that are not healthy, by sender and receiver.
    pub(super) links: RefCell<BTreeMap<(usize, usize), Link>>,
    /// The epoch in which each number of the sequence was drawn.
    pub(super) drawn: RefCell<BTreeMap<i64, u64>>,
    pub(super) history: RefCell<History>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Link {
    Cut,
    /// Requests take seconds, and overtake each other. No stream is shipped.
    Slow,
}

pub(super) struct Node {
    pub(super) origin: Origin,
    pub(super) daemon: RefCell<Option<Rc<Daemon>>>,
    pub(super) server: RefCell<Postgres>,
    pub(super) disk: RefCell<Disk>,
    /// The number of the readers' gate. Their sessions end when it changes.
    pub(super) readers: Cell<u64>,
    pub(super) sequence: Cell<Sequence>,
}

/// A server. The position of a commit is its number, from 1.
#[derive(Default)]
pub(super) struct Postgres {
    pub(super) is_down: bool,
    pub(super) is_read_only: bool,
    pub(super) is_stalled: bool,
    /// Counts its crashes.
    pub(super) run: u64,
    pub(super) commits: u64,
    /// The commits up to here are visible.
    pub(super) visible: u64,
    /// The void commits up to here are undone.
    pub(super) undone: u64,
    /// Transactions that have passed a fence, and have not committed yet.
    pub(super) committing: usize,
    /// The fence behind which the client of each waiting commit is.
    pub(super) clients: BTreeMap<u64, WriteFence>,
    pub(super) applied: VersionVector,
}

/// A daemon's files.
#[derive(Default)]
pub(super) struct Disk {
    /// The term of each own commit that capture has read.
    pub(super) captured: Vec<Option<u64>>,
    pub(super) holds: VersionVector,
    pub(super) own_term: Option<OwnTerm>,
    pub(super) reservation: Arc<Reservation>,
    /// The index of its durable state of the metadata log.
    pub(super) remembered: usize,
}

/// A cluster of these members.
pub(super) fn founded(origins: impl Iterator<Item = Origin>) -> State {
    let profile = Profile {
        address: String::new(),
        commands: Command::VERSION,
    };
    let members = origins.zip(0..).map(|(origin, place)| (origin, place, profile.clone()));
    let founding = Founding {
        members: members.collect(),
        places: 16,
    };
    let mut state = State::default();
    assert_eq!(state.apply(&Command::Found(founding)), Reply::Changed);
    state
}

impl World {
    pub(super) fn new(seed: u64, mutant: Option<Mutant>, return_after: Option<Duration>) -> Rc<World> {
        let node = |n| Node {
            origin: Origin {
                node: format!("n{n}").parse().expect("it is a name"),
                incarnation: Incarnation(1),
            },
            daemon: RefCell::default(),
            server: RefCell::default(),
            disk: RefCell::default(),
            readers: Cell::new(0),
            sequence: Cell::default(),
        };
        let mut rng = Rng::new(seed);
        let nodes: Vec<Node> = (0..[2, 3, 3, 3, 4, 5, 5][rng.index(7)]).map(node).collect();
        let origins = nodes.iter().map(|node| node.origin);
        let (cell, state) = if seed % 4 == 3 {
            super::other_cell::beside_main(origins)
        } else {
            (CellName::MAIN, founded(origins))
        };
        Rc::new(World {
            mutant,
            return_after,
            tasks: Tasks::default(),
            rng: RefCell::new(rng),
            cell,
            nodes,
            log: RefCell::new(vec![Arc::new(state)]),
            links: RefCell::default(),
            drawn: RefCell::default(),
            history: RefCell::default(),
        })
    }

    pub(super) fn priority_of(&self, at: usize) -> u16 {
        let rank = self.return_after.map_or(0, |_| at);
        1 + u16::try_from(rank).expect("there are few nodes")
    }

    pub(super) fn has(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    pub(super) fn one_in(&self, n: u64) -> bool {
        self.rng.borrow_mut().one_in(n)
    }

    pub(super) fn any_node(&self) -> usize {
        self.rng.borrow_mut().index(self.nodes.len())
    }

    pub(super) fn up_to_ms(&self, limit: u64) -> Duration {
        Duration::from_micros(self.rng.borrow_mut().below(limit * 1_000))
    }

    pub(super) fn index_of(&self, origin: Origin) -> usize {
        let found = self.nodes.iter().position(|node| node.origin == origin);
        found.expect("members do not change")
    }

    pub(super) fn daemon(&self, at: usize) -> Option<Rc<Daemon>> {
        self.nodes[at].daemon.borrow().clone()
    }

    /// How long a message takes. `None` if it is lost.
    pub(super) fn delay(&self, from: usize, to: usize) -> Option<Duration> {
        match self.links.borrow().get(&(from, to)) {
            Some(Link::Cut) => None,
            Some(Link::Slow) => Some(self.up_to_ms(4_000)),
            None if from == to => Some(Duration::ZERO),
            None => Some(self.up_to_ms(if self.one_in(20) { 100 } else { 5 })),
        }
    }

    /// The other daemons that run, and have a healthy link with this node.
    pub(super) fn peers(&self, at: usize) -> Vec<Rc<Daemon>> {
        let links = self.links.borrow();
        let is_linked = |other: &usize| {
            let is_healthy = !links.contains_key(&(at, *other)) && !links.contains_key(&(*other, at));
            *other != at && is_healthy && !self.tasks.is_frozen(Owner::Daemon(*other))
        };
        let linked = (0..self.nodes.len()).filter(is_linked);
        linked.filter_map(|other| self.daemon(other)).collect()
    }

    /// Of the metadata log. The voters of another cell give one to a node that reaches none of its own.
    pub(super) fn reaches_majority(&self, at: usize) -> bool {
        !self.cell.is_main() || self.peers(at).len() + 1 >= majority(self.nodes.len())
    }

    pub(super) fn agreed(&self) -> Arc<State> {
        Arc::clone(self.log.borrow().last().expect("it is founded"))
    }

    pub(super) fn decide(&self, command: &Command) -> Reply {
        let mut state = State::clone(&self.agreed());
        let reply = state.apply(command);
        if reply == Reply::Changed {
            self.log.borrow_mut().push(Arc::new(state));
        }
        reply
    }

    /// The term of a commit that capture has read, if it is provisional.
    pub(super) fn term_of(&self, txn: TxnId) -> Option<u64> {
        let at = usize::try_from(txn.lsn.0).ok()?.checked_sub(1)?;
        *self.nodes[self.index_of(txn.origin)].disk.borrow().captured.get(at)?
    }

    /// All provisional commits, with their terms.
    pub(super) fn journalled(&self) -> BTreeMap<TxnId, u64> {
        let mut all = BTreeMap::new();
        for Node { origin, disk, .. } in &self.nodes {
            for (lsn, term) in (1..).zip(&disk.borrow().captured) {
                let (origin, lsn) = (*origin, Lsn(lsn));
                all.extend(term.map(|term| (TxnId { origin, lsn }, term)));
            }
        }
        all
    }
}
