//! A row that changes its shard key (`departures.sql`), and the statements that name it by its id or not at all. What the answers to
//! a lookup mean is the daemon's code in `shard/map`.
//!
//! The row is with the key that has one bit more of its arrivals than of its departures. So it moves with that key's shard.

use std::rc::Rc;

use synapse_shard_map::{Rows, ShardSet, place_of};

use super::database::{Database, KEYS, Set, keys_of, shard_of, shards};
use super::server::{Mode, Object};
use super::transaction::Transaction;
use super::world::World;
use super::{Event, Law, Mutant};

const FIRST_KEY: usize = 1;

/// For each key: the attempts that have brought the row there, and those that have taken it away.
#[derive(Default)]
pub(super) struct Journeys {
    pub(super) arrivals: [Set; KEYS],
    pub(super) departures: [Set; KEYS],
}

impl Journeys {
    /// How often a key has the row, after these attempts.
    fn count(&self, key: usize, attempts: Set) -> i64 {
        let [came, left] = [self.arrivals[key], self.departures[key]].map(|it| i64::from((it & attempts).count_ones()));
        i64::from(key == FIRST_KEY) + came - left
    }
}

/// The key among those of these shards with which a database has the row.
fn find(world: &World, database: &Database, shards: ShardSet) -> Option<usize> {
    keys_of(shards).find(|key| database.rows[*key].is_some_and(|row| world.journeys.borrow().count(*key, row) > 0))
}

/// Each writer answers at a moment of its own, once it has ended the branches that it had prepared before.
async fn look_up(world: &World) -> Option<Vec<Rows>> {
    let (mut answers, first) = (Vec::new(), world.choose(world.cells.len()));
    for cell in world.cells.iter().cycle().skip(first).take(world.cells.len()) {
        world.pause(if world.strikes(3) { 1_500 } else { 5 }).await;
        let term = Some(cell.term()).filter(|it| it.is_open())?;
        let prepared = term.node.prepared();
        world
            .soon(|| term.node.prepared() & prepared == 0)
            .await
            .then_some(())?;
        let seen = term.newest();
        answers.push(Rows {
            found: Vec::from_iter(find(world, &seen, ShardSet::ALL).map(shard_of)),
            serves: seen.placement.serves,
        });
    }
    Some(answers)
}

/// `UPDATE … WHERE id = $1`. With `new_key` it sets the shard key.
pub(super) async fn update_by_id(
    world: &Rc<World>,
    transaction: &mut Transaction,
    new_key: Option<usize>,
) -> Option<()> {
    let answers = look_up(world).await?;
    let Some(place) = place_of(&answers, 1) else {
        world.count(Event::LookupMissed, true);
        let is_believed = world.has(Mutant::MissingRowBelieved) && answers.iter().all(|it| it.found.is_empty());
        world.require(Law::WriteFindsRow, !is_believed);
        return update_in_all_cells(world, transaction).await;
    };
    let shard = place.shards.iter().next()?;
    let cell = transaction.enter(keys_of(place.shards).next()?).await?;
    if new_key.is_some() {
        transaction
            .lock(cell, Object::Departures(None), Mode::Exclusive)
            .await?;
        transaction
            .lock(cell, Object::Departures(Some(shard)), Mode::Exclusive)
            .await?;
    } else if !world.has(Mutant::LookupWaitsForLeavingRow) {
        transaction
            .lock(cell, Object::Departures(Some(shard)), Mode::Shared)
            .await?;
    }
    // The guard fails, and the transaction is repeated.
    let Some(key) = find(world, &*transaction.snapshot(cell)?, place.shards) else {
        return world.has(Mutant::LookupUnguarded).then(|| misses(world, transaction));
    };
    update(world, transaction, cell, key).await?;
    if let Some(new_key) = new_key.filter(|it| *it != key) {
        transaction.update(new_key).await?;
        transaction.journey = Some([key, new_key]);
    }
    Some(())
}

/// An `UPDATE` whose condition names no key.
pub(super) async fn update_in_all_cells(world: &Rc<World>, transaction: &mut Transaction) -> Option<()> {
    for cell in (0..world.cells.len()).filter(|_| !world.has(Mutant::SpreadWaitsForLeavingRow)) {
        transaction.lock(cell, Object::Departures(None), Mode::Shared).await?;
    }
    let mut entered = Vec::new();
    for shard in shards().map(|shard| ShardSet::from_iter([shard])) {
        entered.push((transaction.enter(keys_of(shard).next()?).await?, shard));
    }
    for (cell, shard) in entered {
        if let Some(key) = find(world, &*transaction.snapshot(cell)?, shard) {
            return update(world, transaction, cell, key).await;
        }
    }
    misses(world, transaction);
    None
}

/// A statement has found the row, waits for it, and tests it again.
async fn update(world: &World, transaction: &mut Transaction, cell: usize, key: usize) -> Option<()> {
    transaction.update_in(cell, key).await?;
    if find(
        world,
        &*transaction.snapshot(cell)?,
        ShardSet::from_iter([shard_of(key)]),
    ) != Some(key)
    {
        misses(world, transaction);
        return None;
    }
    Some(())
}

/// Only a transaction that has lost a writer may be told that, because it cannot commit.
fn misses(world: &World, transaction: &Transaction) {
    world.require(Law::WriteFindsRow, !transaction.is_present());
}

/// `standing` are the transactions whose rows stand in the end.
pub(super) fn judge(world: &World, standing: Set) {
    let journeys = world.journeys.borrow();
    let counts = Vec::from_iter(
        (0..KEYS)
            .map(|key| journeys.count(key, standing))
            .filter(|count| *count != 0),
    );
    world.require(Law::OneKeyForRow, counts == [1]);
    let arrivals = journeys.arrivals.iter().fold(0, |all, it| all | it);
    world.count(Event::Departed, (arrivals & standing).count_ones());
}
