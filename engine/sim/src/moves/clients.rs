//! Clients whose map is as stale as can be: they try any cell, on its writer or on its peer.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::cell::{Cell, Database, KEYS, Row, Server, Term, WRITES_MAX, keys_of, shard_of};
use super::world::World;
use super::{Law, Mutant};
use crate::rng::Rng;

pub(super) async fn work(world: Rc<World>) {
    while !world.is_calm() {
        world.pause(80).await;
        let cell = &world.cells[world.choose(world.cells.len())];
        let transaction = Transaction {
            world: &world,
            cell,
            writer: (world.choose(3) > 0).then(|| cell.term()),
            number: world.transactions.replace(world.transactions.get() + 1),
        };
        match world.choose(3) {
            0 => transaction.read().await,
            _ => transaction.write(world.choose(KEYS)).await,
        }
        transaction.server().open.borrow_mut().remove(&transaction.number);
        world.changed.wake();
    }
    world.clients.update(|count| count - 1);
}

/// Rewrites the table in all cells by one commit, which a quorum of each has. It locks their placements.
pub(super) async fn migrate(world: Rc<World>) {
    let mut changes = (WRITES_MAX..Row::BITS).map(|it| 1 << it);
    while !world.is_calm() {
        world.pause(1_500).await;
        let terms = Vec::from_iter(world.cells.iter().map(Cell::term));
        let may = terms.iter().all(|it| it.newest().placement.moving.is_none()) || world.has(Mutant::ChangedUnderMove);
        let Some(change) = may.then(|| changes.next()).flatten() else {
            continue;
        };
        for term in terms {
            term.certain.set(term.commit(|database| {
                database.schema |= change;
                database.rows.iter_mut().flatten().for_each(|row| *row |= change);
            }));
        }
        world.check_placements();
    }
}

/// One of the two rows that a transfer has written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Half {
    cell: usize,
    pub(super) key: usize,
    pub(super) write: Row,
}

/// Writes two rows by one commit, which a quorum of each of their cells has at once. The other world has its phases.
///
/// Within one cell it leaves no note. Only those of moves protect it, when its rows part.
pub(super) async fn transfer(world: Rc<World>) {
    let half = |key: usize| {
        let admits = |term: Rc<Term>| {
            let (placement, drained) = (term.newest().placement, term.server.drained.get());
            term.certain.get() == term.end() && placement.admits_write(shard_of(key), drained)
        };
        let cell = world.cells.iter().map(Cell::term).position(admits)?;
        let write = Some(world.sent.borrow()[key]).filter(|it| *it < WRITES_MAX)?;
        Some(Half {
            cell,
            key,
            write: 1 << write,
        })
    };
    while !world.is_calm() {
        world.pause(50).await;
        let halves = half(world.choose(KEYS)).zip(half(world.choose(KEYS)));
        let Some((one, other)) = halves.filter(|(one, other)| one.key != other.key) else {
            continue;
        };
        let id = Rng::new(world.tasks.now()).next().cast_signed();
        for cell in BTreeSet::from([one.cell, other.cell]) {
            let term = world.cells[cell].term();
            term.certain.set(term.commit(|database| {
                for half in [one, other] {
                    if half.cell == cell {
                        database.update(half.key, half.write);
                    } else if !world.has(Mutant::TransferNotesNothing) {
                        database.digests[half.cell] ^= id;
                    }
                }
            }));
        }
        for half in [one, other] {
            world.sent.borrow_mut()[half.key] += 1;
            world.acknowledged.borrow_mut()[half.key] |= half.write;
        }
        world.transfers.borrow_mut().push([one, other]);
    }
}

struct Transaction<'w> {
    world: &'w World,
    cell: &'w Cell,
    /// `None` on the peer.
    writer: Option<Rc<Term>>,
    number: u64,
}

impl Transaction<'_> {
    fn server(&self) -> &Server {
        self.cell.server(self.writer.as_deref())
    }

    fn snapshot(&self) -> Database {
        self.cell.database(self.writer.as_deref())
    }

    /// READ COMMITTED. It filters its rows only if the cell had some that it does not serve.
    async fn read(&self) {
        let (world, first) = (self.world, self.snapshot());
        self.server().open.borrow_mut().insert(self.number, None);
        for key in keys_of(first.placement.serves) {
            let promised = if self.writer.is_some() {
                world.acknowledged.borrow()[key]
            } else {
                0
            };
            world.require(
                Law::NothingIsLeftBehind,
                first.rows[key].is_some_and(|row| row & promised == promised),
            );
        }
        world.pause(40).await;
        let filters = first.placement.holds() != first.placement.serves;
        for (key, row) in self.snapshot().rows.iter().enumerate() {
            let is_read = !filters || first.placement.serves.contains(shard_of(key));
            world.require(
                Law::ReadersRowsStay,
                !is_read || row.is_some() == first.rows[key].is_some(),
            );
        }
    }

    async fn write(&self, key: usize) {
        let (world, seen) = (self.world, self.snapshot().placement);
        // REPEATABLE READ
        if world.choose(3) == 0 {
            world.pause(100).await;
        }
        let drained = if world.has(Mutant::OldSnapshotWrites) {
            seen.version
        } else {
            self.server().drained.get()
        };
        let write = Some(world.sent.borrow()[key])
            .filter(|it| *it < WRITES_MAX)
            .map(|it| 1 << it);
        let Some(write) = write.filter(|_| seen.admits_write(shard_of(key), drained)) else {
            return;
        };
        world.sent.borrow_mut()[key] += 1;
        self.server().open.borrow_mut().insert(self.number, Some(shard_of(key)));
        world.pause(40).await;
        let Some(term) = &self.writer else {
            return self.cell.of_peer.borrow_mut().push((key, write));
        };
        let commit = term.commit(|database| database.update(key, write));
        if world.soon(|| term.certain.get() >= commit).await {
            world.acknowledged.borrow_mut()[key] |= write;
        }
    }
}
