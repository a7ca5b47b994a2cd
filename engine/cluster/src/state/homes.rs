//! The regions in which shards have to be stored, and whether they are (decision 53).
//!
//! The cell `main` stores the homes. Its writer copies them here, and the writer of each cell adds which shards that holds. So
//! each member can tell by itself. What is not known counts as **not at home**.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde::de::DeserializeOwned;
use synapse_engine_identity::{CellName, NodeId, Region};

use super::State;
use crate::Command;

const HOMES: &str = "homes";

/// The home of each shard that has one.
pub type Homes = BTreeMap<u8, Region>;

/// The name of a setting, and its new value.
type Change = (String, Option<String>);

/// What the agreed state says of homes.
#[derive(Clone, Copy, Debug)]
pub struct Residency<'a>(pub(super) &'a State);

impl Residency<'_> {
    /// The homes, as the writer of `main` has last said.
    #[must_use]
    pub fn homes(self) -> Homes {
        self.decoded(HOMES)
    }

    /// What makes these the homes. `None` once they are.
    #[must_use]
    pub fn change_to_homes(self, homes: &Homes) -> Option<Change> {
        self.change(HOMES.to_owned(), (!homes.is_empty()).then_some(homes))
    }

    /// What says that a cell may have rows of these shards. `None` once that is said.
    #[must_use]
    pub fn change_to_held(self, cell: CellName, shards: &BTreeSet<u8>) -> Option<Change> {
        self.change(held_by(cell), (!shards.is_empty()).then_some(shards))
    }

    /// The homes of the shards that a cell holds, also if it has lost its members.
    #[must_use]
    pub fn homes_in(self, cell: CellName) -> BTreeSet<Region> {
        let (mut homes, held) = (self.homes(), self.decoded::<BTreeSet<u8>>(&held_by(cell)));
        held.iter().filter_map(|shard| homes.remove(shard)).collect()
    }

    /// The narrowest region that has all members of a cell.
    #[must_use]
    pub fn region_of(self, cell: CellName) -> Option<Region> {
        let locations = self.0.locations();
        let region = |(node, _)| locations.get(&node).map(|it| &it.region);
        let regions: Vec<&Region> = self.0.members(cell).iter().map(region).collect::<Option<_>>()?;
        let has_all = |wider: &Region| regions.iter().all(|it| wider.contains(it));
        regions.first()?.levels().filter(has_all).last()
    }

    /// The homes of the shards that are stored there, and nowhere else.
    #[must_use]
    pub fn at_home(self) -> Homes {
        let mut homes = self.homes();
        if homes.is_empty() {
            return homes;
        }
        let mut stored = BTreeSet::new();
        for (cell, _) in self.0.cells().filter(|(_, members)| members.count() > 0) {
            let (held, region) = (self.decoded::<BTreeSet<u8>>(&held_by(cell)), self.region_of(cell));
            homes.retain(|shard, home| !held.contains(shard) || home.has(region.as_ref()));
            stored.extend(held);
        }
        homes.retain(|shard, _| stored.contains(shard));
        homes
    }

    /// A home that a cell keeps, and would no longer keep with a node in this region.
    #[must_use]
    pub fn home_broken_by(self, cell: CellName, region: Option<&Region>) -> Option<Region> {
        let now = self.region_of(cell);
        let is_broken = |home: &Region| home.has(now.as_ref()) && !home.has(region);
        self.homes_in(cell).into_iter().rfind(is_broken)
    }

    /// A member whose program would not keep homes.
    #[must_use]
    pub fn member_without_homes(self) -> Option<NodeId> {
        let is_old = |node: &NodeId| self.0.profile(*node).is_some_and(|it| it.commands < Command::HOMES);
        self.0.names().into_iter().find(is_old)
    }

    fn decoded<T: DeserializeOwned + Default>(self, name: &str) -> T {
        let value = self.0.setting(name).and_then(|text| serde_json::from_str(text).ok());
        value.unwrap_or_default()
    }

    fn change(self, name: String, value: Option<&impl Serialize>) -> Option<Change> {
        let text = value.map(|it| serde_json::to_string(it).expect("names and numbers always encode"));
        (self.0.setting(&name) != text.as_deref()).then_some((name, text))
    }
}

fn held_by(cell: CellName) -> String {
    format!("holds/{cell}")
}

#[cfg(test)]
mod tests;
