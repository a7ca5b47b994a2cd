//! Reads of all cells, on writers or on peers that lag. The mutants are here, so `Snapshot::agree` has no switch for them.

use std::rc::Rc;

use synapse_shard_map::{ShardSet, Snapshot, Version};
use synapse_shard_span::Id;

use super::Mutant;
use super::cell::{Database, Set, Term, bit, ids};
use super::world::World;
use crate::rng::Rng;

/// A writer holds its decisions back for so many microseconds at most.
const PAUSE_MAX: u64 = 500;
/// How many commits a peer lacks at most when a read begins.
const LAG_MAX: usize = 8;

pub(super) async fn keep(world: Rc<World>) {
    while !world.is_calm() {
        world.pause(500).await;
        if attempt(&world).await {
            continue;
        }
        let paused = Vec::from_iter(world.cells.iter().map(|it| it.term()).filter(|_| !world.strikes(10)));
        for term in &paused {
            term.paused.set(world.tasks.now() + PAUSE_MAX);
        }
        world.pause(50).await;
        attempt(&world).await;
        for term in &paused {
            term.paused.set(0);
        }
    }
}

/// Whether a read is accepted that finds these databases, while nothing changes.
pub(super) fn agree_at_rest(world: &World, last: &[Database]) -> bool {
    let seen = last
        .iter()
        .enumerate()
        .map(|(cell, it)| [it, it].map(|it| snapshot(world, cell, it)));
    Snapshot::agree(&Vec::from_iter(seen), ShardSet::ALL).is_ok()
}

/// Returns whether it is accepted.
async fn attempt(world: &Rc<World>) -> bool {
    let asked = (0..world.cells.len()).map(|cell| world.elsewhere(look(Rc::clone(world), cell)));
    let (mut seen, mut written) = (Vec::new(), Vec::new());
    for answer in Vec::from_iter(asked) {
        let Some((around, rows)) = answer.await else {
            return false;
        };
        seen.push(around);
        written.push(rows);
    }
    let is_accepted = Snapshot::agree(&seen, ShardSet::ALL).is_ok();
    if is_accepted {
        world.reads.borrow_mut().push(written);
    } else {
        world.rejected.update(|count| count + 1);
    }
    is_accepted
}

/// The transactions that a statement reads, and the snapshots before and after its own.
async fn look(world: Rc<World>, cell: usize) -> ([Snapshot; 2], Set) {
    let mut server = Server::choose(&world, cell);
    let before = snapshot(&world, cell, &server.next(&world, cell).await);
    let written = server.next(&world, cell).await.written;
    let after = match world.has(Mutant::NoSecondSnapshot) {
        true => before.clone(),
        false => snapshot(&world, cell, &server.next(&world, cell).await),
    };
    ([before, after], written)
}

enum Server {
    /// It may be a former one, and shows commits that become void.
    Writer(Rc<Term>),
    /// It has the standing commits up to this one.
    Peer(Rc<Term>, usize),
}

fn last_standing(term: &Term) -> usize {
    term.ended.get().unwrap_or(term.certain.get())
}

impl Server {
    fn choose(world: &World, cell: usize) -> Self {
        let terms = world.cells[cell].terms.borrow();
        let term = Rc::clone(&terms[(terms.len() - 1).saturating_sub(usize::from(world.strikes(10)))]);
        if world.choose(3) > 0 {
            return Server::Writer(term);
        }
        let commit = last_standing(&term).saturating_sub(world.choose(LAG_MAX + 1));
        Server::Peer(term, commit)
    }

    /// Its database a while later.
    async fn next(&mut self, world: &World, cell: usize) -> Database {
        world.pause(if world.strikes(20) { 200 } else { 5 }).await;
        match self {
            Server::Writer(term) => term.newest(),
            Server::Peer(term, commit) => {
                if !term.is_present() && world.choose(3) == 0 {
                    (*term, *commit) = (Rc::clone(&world.cells[cell].terms.borrow()[term.number + 1]), 0);
                }
                if world.choose(2) == 0 {
                    *commit += world.choose(last_standing(term) - *commit + 1);
                }
                term.at(*commit)
            }
        }
    }
}

/// What `synapse.snapshot()` returns. This world has no shards, so `main` claims them all.
fn snapshot(world: &World, cell: usize, database: &Database) -> Snapshot {
    let attempts = world.attempts.borrow();
    let decider = |id: Id| Some(attempts[usize::try_from(id.0).ok()?].part?.decider);
    let digests = world.cells.iter().enumerate().map(|(number, other)| {
        let parts = ids(database.committed ^ database.past_parts).filter(|id| decider(*id) == Some(other.id));
        let decisions = database.decisions[number] ^ database.past_decisions[number];
        (other.id, digest(world, parts.fold(decisions, |all, id| all ^ bit(id))))
    });
    let serves = if cell == 0 { ShardSet::ALL } else { ShardSet::EMPTY };
    Snapshot {
        cell: world.cells[cell].id,
        version: Version(0),
        serves,
        writes: serves,
        holds: serves,
        digests: digests.collect(),
        others: world.cells.iter().map(|it| it.id).collect(),
    }
}

/// Real ids are random. Those of this world count up, so that the XOR of a few would often be that of others.
fn digest(world: &World, noted: Set) -> i64 {
    if world.has(Mutant::NoDigest) {
        return 0;
    } else if world.has(Mutant::CountForDigest) {
        return noted.count_ones().into();
    }
    ids(noted).fold(0, |all, id| all ^ Rng::new(id.0.cast_unsigned()).next().cast_signed())
}
