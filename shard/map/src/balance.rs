//! Which moves give each cell its share. The plan is a function of the present, so nothing stores it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use synapse_engine_identity::{CellName, Region};

use crate::{Error, Move, Shard, ShardSet};

/// Weights are parts of this. With it, all products below fit into 128 bits.
const WHOLE: u128 = 1 << 32;
/// No shard weighs less than a tenth of the mean, because new keys will come to it.
const WEIGHT_MIN: u128 = WHOLE / 2560;
/// Cells within a twentieth of their share are even.
const TOLERANCE: u128 = 20;
/// One that is a fifth above its share is overloaded.
const OVERLOAD: u128 = 5;

/// What a shard costs its cell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The shard's size.
    pub bytes: u64,
    /// The shard's transactions, in the same time for all shards.
    pub transactions: u64,
}

/// Where the shards are, and where they may be.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The cell and the usage of each shard.
    pub shards: [(CellName, Usage); Shard::COUNT],
    /// The cells' relative sizes. One with 0 keeps only the shards that are pinned to it.
    pub capacities: BTreeMap<CellName, u16>,
    /// Shards that belong in one cell, whatever they weigh.
    pub pins: BTreeMap<Shard, CellName>,
    /// Shards that belong in the cells of one region.
    pub homes: BTreeMap<Shard, Region>,
    /// The narrowest region that has all nodes of a cell, if there is one.
    pub regions: BTreeMap<CellName, Region>,
}

/// A move that has not begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Planned {
    /// The cell that has the shards.
    pub source: CellName,
    /// The cell that should.
    pub target: CellName,
    /// At most [`Move::SHARDS_MAX`].
    pub shards: ShardSet,
}

impl Layout {
    /// The moves after which all cells are even, or no single shard helps. No shard moves twice, so they can run in any order.
    ///
    /// # Errors
    /// [`Error::NoRoom`], [`Error::NoRoomAtHome`] and [`Error::PinnedAway`].
    pub fn plan(&self) -> Result<Vec<Planned>, Error> {
        let is_used = |shard: &Shard| self.shards[shard.index()].1 != Usage::default();
        let used = ShardSet::from_iter(ShardSet::ALL.iter().filter(is_used));
        // New keys come to all shards alike. So the unused ones are divided by themselves, however little they weigh.
        let [of_used, of_unused] = [self.divide(used)?, self.divide(ShardSet::ALL - used)?];
        let owner = |shard: Shard| {
            if used.contains(shard) {
                of_used[shard.index()]
            } else {
                of_unused[shard.index()]
            }
        };
        Ok(self.moves_to(owner))
    }

    /// The cells that these shards should have, if there were no others.
    fn divide(&self, shards: ShardSet) -> Result<[CellName; Shard::COUNT], Error> {
        let with_room = self.capacities.iter().filter(|(_, capacity)| **capacity > 0);
        let load = |capacity: &u16| Load {
            weight: 0,
            capacity: (*capacity).into(),
        };
        let mut draft = Draft {
            layout: self,
            owners: self.shards.map(|(cell, _)| cell),
            weights: self.weights(),
            loads: with_room.map(|(cell, capacity)| (*cell, load(capacity))).collect(),
        };
        (ShardSet::ALL - shards)
            .iter()
            .for_each(|other| draft.weights[other.index()] = 0);
        for (cell, weight) in draft.owners.iter().zip(draft.weights) {
            draft.loads.entry(*cell).and_modify(|load| load.weight += weight);
        }
        for (shard, cell) in &self.pins {
            self.capacities.get(cell).ok_or(Error::NoRoom(*shard))?;
            if let Some(home) = self.home_outside(*shard, *cell) {
                return Err(Error::PinnedAway(*shard, home.clone(), *cell));
            }
            draft.put(*shard, *cell);
        }
        let mut free = Vec::from_iter(shards.iter().filter(|shard| !self.pins.contains_key(shard)));
        free.sort_by_key(|shard| Reverse(draft.weights[shard.index()]));
        for shard in &free {
            let owner = draft.owners[shard.index()];
            if !draft.loads.contains_key(&owner) || self.home_outside(*shard, owner).is_some() {
                let no_room = || match self.homes.get(shard) {
                    Some(home) => Error::NoRoomAtHome(*shard, home.clone()),
                    None => Error::NoRoom(*shard),
                };
                draft.put(*shard, draft.best_for(*shard).ok_or_else(no_room)?);
            }
        }
        while let Some((shard, cell)) = draft.improvement(&free) {
            draft.put(shard, cell);
        }
        Ok(draft.owners)
    }

    /// The shard's home, if the cell does not lie in that.
    fn home_outside(&self, shard: Shard, cell: CellName) -> Option<&Region> {
        self.homes.get(&shard).filter(|home| !home.has(self.regions.get(&cell)))
    }

    /// Whether a cell that has a capacity is 20 % above its share of what such cells have.
    #[must_use]
    pub fn is_overloaded(&self) -> bool {
        let weights = self.weights();
        let weight = |cell| -> u128 {
            self.shards
                .iter()
                .zip(weights)
                .filter(|((owner, _), _)| owner == cell)
                .map(|(_, weight)| weight)
                .sum()
        };
        let with_room = self.capacities.iter().filter(|(_, capacity)| **capacity > 0);
        let loads = Vec::from_iter(with_room.map(|(cell, capacity)| (weight(cell), u128::from(*capacity))));
        let (total, room) = loads.iter().fold((0, 0), |all, one| (all.0 + one.0, all.1 + one.1));
        loads
            .iter()
            .any(|(weight, capacity)| weight * room * OVERLOAD > total * capacity * (OVERLOAD + 1))
    }

    /// The greater of each shard's shares of the bytes and of the transactions.
    fn weights(&self) -> [u128; Shard::COUNT] {
        let shares = |of: fn(Usage) -> u64| {
            let all = self.shards.map(|(_, usage)| u128::from(of(usage)));
            let total = all.iter().sum::<u128>().max(1);
            all.map(|amount| amount * WHOLE / total)
        };
        let (bytes, transactions) = (shares(|usage| usage.bytes), shares(|usage| usage.transactions));
        std::array::from_fn(|at| bytes[at].max(transactions[at]).max(WEIGHT_MIN))
    }

    fn moves_to(&self, owner: impl Fn(Shard) -> CellName) -> Vec<Planned> {
        let mut ways = BTreeMap::<_, Vec<Shard>>::new();
        for shard in ShardSet::ALL.iter() {
            ways.entry((self.shards[shard.index()].0, owner(shard)))
                .or_default()
                .push(shard);
        }
        ways.retain(|(source, target), _| source != target);
        let moves = ways.iter().flat_map(|(&(source, target), shards)| {
            shards.chunks(Move::SHARDS_MAX).map(move |some| Planned {
                source,
                target,
                shards: some.iter().copied().collect(),
            })
        });
        moves.collect()
    }
}

#[derive(Clone, Copy)]
struct Load {
    weight: u128,
    capacity: u128,
}

impl Load {
    /// How full the cell is with this weight.
    fn level(self, weight: u128) -> u128 {
        weight * WHOLE / self.capacity
    }
}

struct Draft<'a> {
    layout: &'a Layout,
    owners: [CellName; Shard::COUNT],
    weights: [u128; Shard::COUNT],
    /// Of the cells that have a capacity.
    loads: BTreeMap<CellName, Load>,
}

impl Draft<'_> {
    fn put(&mut self, shard: Shard, cell: CellName) {
        let (before, weight) = (
            std::mem::replace(&mut self.owners[shard.index()], cell),
            self.weights[shard.index()],
        );
        self.loads.entry(before).and_modify(|load| load.weight -= weight);
        self.loads.entry(cell).and_modify(|load| load.weight += weight);
    }

    fn best_for(&self, shard: Shard) -> Option<CellName> {
        let halfway = |(_, load): &(&CellName, &Load)| load.level(2 * load.weight + self.weights[shard.index()]);
        let may_have = |(cell, _): &(&CellName, &Load)| self.layout.home_outside(shard, **cell).is_none();
        self.loads
            .iter()
            .filter(may_have)
            .min_by_key(halfway)
            .map(|(cell, _)| *cell)
    }

    /// The shard that should leave the fullest cell that can give one. Each lowers the sum of weight² / capacity, so this ends.
    fn improvement(&self, heaviest_first: &[Shard]) -> Option<(Shard, CellName)> {
        let sum = |of: fn(&Load) -> u128| self.loads.values().map(of).sum::<u128>();
        let (total, room) = (sum(|load| load.weight), sum(|load| load.capacity));
        let share = |load: &Load| total * load.capacity / room;
        if self
            .loads
            .values()
            .all(|load| load.weight.abs_diff(share(load)) <= share(load) / TOLERANCE)
        {
            return None;
        }
        let helping = heaviest_first.iter().filter_map(|shard| {
            let (weight, cell) = (self.weights[shard.index()], self.best_for(*shard)?);
            let (from, to) = (self.loads[&self.owners[shard.index()]], self.loads[&cell]);
            let helps = to.level(2 * to.weight + weight) < from.level(2 * from.weight - weight);
            // A cell that gave more than its excess would have to take other shards.
            let overshoot = share(&from).saturating_sub(from.weight - weight);
            helps.then_some(((Reverse(from.level(from.weight)), overshoot), (*shard, cell)))
        });
        helping.min_by_key(|(rank, _)| *rank).map(|(_, step)| step)
    }
}

#[cfg(test)]
mod tests;
