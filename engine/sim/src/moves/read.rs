//! Reads of several cells by a stale map. The mutants are here, so `Snapshot::agree` has no switch for them.

use std::rc::Rc;

use synapse_shard_map::{Placement, ShardSet, Snapshot};

use super::cell::{Database, KEYS, Row, Server, Term, keys_of, shard_of, shards};
use super::world::World;
use super::{Law, Mutant};

/// Once in so many attempts, one cell is asked long after the others.
const ATTEMPTS_PER_STALL: usize = 8;
/// In microseconds. Meanwhile a shard can leave that cell and come back.
const STALL: u64 = 1_000;

pub(super) async fn keep(world: Rc<World>) {
    let mut map = Vec::from_iter(world.cells.iter().map(|it| it.term().newest().placement));
    while !world.is_calm() {
        world.pause(150).await;
        let only = shards().nth(world.choose(12));
        let needed = only.map_or_else(|| shards().collect(), |it| ShardSet::from_iter([it]));
        if attempt(&world, &to_ask(&world, &map, needed), needed).await {
            continue;
        }
        for (known, cell) in map.iter_mut().zip(&world.cells).filter(|_| world.choose(4) > 0) {
            *known = cell.term().newest().placement;
        }
    }
}

/// One cell that serves all that is needed. Or else `main`, which is the first, all that serve shards, and mostly the others.
fn to_ask(world: &World, map: &[Placement], needed: ShardSet) -> Vec<usize> {
    if let Some(only) = map.iter().position(|it| needed - it.serves == ShardSet::EMPTY) {
        return vec![only];
    }
    let asks_all = !world.has(Mutant::EmptyCellUnasked) && world.choose(8) > 0;
    let is_asked = |cell: &usize| asks_all || *cell == 0 || map[*cell].serves != ShardSet::EMPTY;
    (0..map.len()).filter(is_asked).collect()
}

/// Returns whether it is accepted.
async fn attempt(world: &Rc<World>, cells: &[usize], needed: ShardSet) -> bool {
    let promised = *world.acknowledged.borrow();
    let late = world
        .strikes(ATTEMPTS_PER_STALL)
        .then(|| cells[world.choose(cells.len())]);
    let (mut seen, mut branches) = (Vec::new(), Vec::new());
    for is_late in [false, true] {
        if is_late && late.is_some() {
            world.pause(STALL).await;
        }
        let asked = cells.iter().filter(|cell| (late == Some(**cell)) == is_late);
        for answer in Vec::from_iter(asked.map(|cell| world.elsewhere(look(Rc::clone(world), *cell)))) {
            let Some((around, transaction, database)) = answer.await else {
                return false;
            };
            seen.push(around);
            branches.push((transaction, database));
        }
    }
    overlook(world, &mut seen);
    if Snapshot::agree(&seen, needed).is_err() {
        world.count(|it| it.rejected += 1);
        return false;
    }
    world.count(|it| it.accepted += 1);
    world.count(|it| it.accepted_of_several += usize::from(cells.len() > 1));
    judge(world, &branches, needed, &promised);
    true
}

/// Hides from the check what a mutant would not look for.
fn overlook(world: &World, seen: &mut [[Snapshot; 2]]) {
    let mut served = ShardSet::EMPTY;
    for [_, after] in seen.iter_mut() {
        if world.has(Mutant::OverlapAccepted) {
            after.serves = after.serves - served;
        }
        served = served | after.serves;
    }
    if world.has(Mutant::GapAccepted) {
        seen[0][1].serves = seen[0][1].serves | (ShardSet::ALL - served);
    }
}

/// Each cell leaves out the shards that it does not serve in its statement's snapshot.
fn judge(world: &World, branches: &[(Transaction, Database)], needed: ShardSet, promised: &[Row; KEYS]) {
    let mut read = [None; KEYS];
    for key in keys_of(needed) {
        let mut serving = branches
            .iter()
            .filter(|(_, it)| it.placement.serves.contains(shard_of(key)));
        let (Some((transaction, database)), None) = (serving.next(), serving.next()) else {
            return world.require(Law::EachShardOnce, false);
        };
        let promised = transaction.writer.as_ref().map_or(0, |_| promised[key]);
        let row = database.rows[key].filter(|row| row & promised == promised);
        world.require(Law::EachShardOnce, row.is_some());
        read[key] = row;
    }
    for halves in world.transfers.borrow().iter() {
        if let [Some(one), Some(other)] = halves.map(|it| read[it.key].map(|row| row & it.write != 0)) {
            world.require(Law::WholeOrNotAtAll, one == other);
        }
    }
}

/// A statement's snapshot, with those before and after it.
async fn look(world: Rc<World>, cell: usize) -> ([Snapshot; 2], Transaction, Database) {
    world.pause(if world.strikes(10) { 300 } else { 5 }).await;
    let transaction = Transaction::begin(&world, cell);
    let before = snapshot(&world, cell, &transaction.database());
    world.pause(10).await;
    let database = transaction.database();
    world.pause(10).await;
    let after = match world.has(Mutant::NoSecondSnapshot) {
        true => before.clone(),
        false => snapshot(&world, cell, &transaction.database()),
    };
    ([before, after], transaction, database)
}

/// What `synapse.snapshot()` returns. The shards that this world lacks stay in `main`.
fn snapshot(world: &World, cell: usize, database: &Database) -> Snapshot {
    let placement = database.placement;
    let rest = match cell {
        0 => ShardSet::ALL - shards().collect(),
        _ => ShardSet::EMPTY,
    };
    Snapshot {
        cell: placement.cell,
        version: placement.version,
        serves: placement.serves | rest,
        writes: placement.writes() | rest,
        holds: placement.holds() | rest,
        digests: world.cells.iter().map(|it| it.id).zip(database.digests).collect(),
        others: world
            .cells
            .iter()
            .map(|it| it.id)
            .filter(|_| !world.has(Mutant::EmptyCellUnasked))
            .collect(),
    }
}

/// A move that awaits its readers finds it, until all cells have answered.
struct Transaction {
    world: Rc<World>,
    cell: usize,
    /// `None` on the peer.
    writer: Option<Rc<Term>>,
    /// What a peer shows that is far behind.
    behind: Option<Database>,
    number: u64,
}

impl Transaction {
    fn begin(world: &Rc<World>, cell: usize) -> Self {
        let writer = (world.choose(3) > 0).then(|| world.cells[cell].term());
        let is_behind = writer.is_none() && world.choose(2) == 0;
        let transaction = Transaction {
            world: Rc::clone(world),
            cell,
            writer,
            behind: is_behind.then(|| world.cells[cell].of_slow_peer(|bound| world.choose(bound))),
            number: world.transactions.replace(world.transactions.get() + 1),
        };
        transaction.server().open.borrow_mut().insert(transaction.number, None);
        transaction
    }

    fn server(&self) -> &Server {
        self.world.cells[self.cell].server(self.writer.as_deref())
    }

    fn database(&self) -> Database {
        self.behind
            .unwrap_or_else(|| self.world.cells[self.cell].database(self.writer.as_deref()))
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        self.server().open.borrow_mut().remove(&self.number);
    }
}
