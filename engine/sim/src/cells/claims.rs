//! A unique key without the shard key, as `claims.sql` has it. The search is the daemon's code in `shard/map`.
//!
//! A row has a value if it has the bit of a transaction that has claimed that value. So values move with their rows.

use std::rc::Rc;

use synapse_shard_map::{Searching, ShardSet, Sighting, find_claimed};

use super::database::{Database, KEYS, Set, keys_of, shard_of, shards};
use super::server::{Mode, Object};
use super::world::World;
use super::{Event, Law, Mutant};

/// Each value is wanted for so many microseconds.
const WANTED_FOR: u64 = 1_500;

pub(super) fn wanted(world: &World) -> u64 {
    world.tasks.now() / WANTED_FOR
}

/// The first of these rows that has the value.
fn holder(world: &World, database: &Database, value: u64, mut keys: impl Iterator<Item = usize>) -> Option<usize> {
    let claimants = world.claimants.borrow().get(&value).copied().unwrap_or_default();
    keys.find(|key| database.rows[*key].is_some_and(|row| row & claimants != 0))
}

/// The statement has written its row in the cell with this database, and holds [`Object::Claim`] there. `None` if it fails.
pub(super) async fn check(world: &Rc<World>, own: &Database, value: u64) -> Option<()> {
    holder(world, own, value, 0..KEYS).is_none().then_some(())?;
    let unused = ShardSet::ALL - shards().collect();
    let mut search = Search { world, value };
    let found = find_claimed(&mut search, own.placement.serves | unused).await.ok()?;
    world.count(Event::Duplicate, found.is_some());
    found.is_none().then_some(())
}

struct Search<'a> {
    world: &'a Rc<World>,
    value: u64,
}

impl Searching for Search<'_> {
    type Error = ();

    async fn search(&mut self, shards: ShardSet) -> Result<Vec<Sighting>, ()> {
        let (world, value, mut all) = (self.world, self.value, Vec::new());
        let serves = |cell: &usize| world.cells[*cell].term().newest().placement.serves & shards != ShardSet::EMPTY;
        for cell in Vec::from_iter((0..world.cells.len()).filter(serves)) {
            world.pause(if world.strikes(8) { 1_500 } else { 5 }).await;
            let term = Some(world.cells[cell].term()).filter(|it| it.is_open()).ok_or(())?;
            // One of two that wait for each other gives up.
            let is_free =
                || term.node.is_free(Object::Claim(value), Mode::Shared) || world.has(Mutant::ClaimNotAwaited);
            world.soon(is_free).await.then_some(()).ok_or(())?;
            world.pause(2).await;
            let seen = term.is_present().then_some(term.newest()).ok_or(())?;
            let served = seen.placement.serves & shards;
            let found = holder(world, &seen, value, keys_of(served));
            all.push(found.map_or(Sighting::Free(served), |key| Sighting::Taken(shard_of(key))));
        }
        all.extend(
            world
                .has(Mutant::MovedShardUnsearched)
                .then_some(Sighting::Free(shards)),
        );
        Ok(all)
    }

    async fn pause(&mut self) -> Result<(), ()> {
        self.world.pause(20).await;
        (!self.world.strikes(20)).then_some(()).ok_or(())
    }
}

/// `standing` are the transactions whose rows stand in the end.
pub(super) fn judge(world: &World, standing: Set) {
    let has_one = |claimants: &Set| (claimants & standing).count_ones() <= 1;
    world.require(Law::OneRowForValue, world.claimants.borrow().values().all(has_one));
}
