//! What an operator has said about where shards belong. It does no IO.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_cluster::Homes;
use synapse_engine_identity::CellName;

/// The capacity of a cell that has not been given one.
pub const CAPACITY: u16 = 100;

/// When shards move by themselves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum When {
    /// After a cell was added.
    #[default]
    Cells,
    /// Also when a cell has been overloaded for a time. Transactions then count in a shard's weight.
    Load,
    /// Never.
    Manual,
}

/// The settings for rebalancing. The cell `main` stores them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Balance {
    /// When it begins by itself.
    pub when: When,
    /// For how long a cell has to be 20 % above its share.
    pub overload_seconds: u64,
    /// The cells' relative sizes, where they are not 100.
    pub capacities: BTreeMap<CellName, u16>,
    /// Shards that belong in one cell.
    pub pins: BTreeMap<u8, CellName>,
    /// Whether the shards have to be evened. That outlasts a failover.
    pub due: bool,
    /// Whether that waits for an operator.
    pub paused: bool,
    /// They are stored with the rest, and are in no message: version 0.2.0 could not read that.
    #[serde(skip)]
    pub(crate) homes: Homes,
}

/// What is to be otherwise. The rest stays.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BalanceChange {
    /// See [`Balance`].
    pub when: Option<When>,
    /// See [`Balance`].
    pub overload_seconds: Option<u64>,
    /// New capacities.
    pub capacities: BTreeMap<CellName, u16>,
    /// New pins. Null takes one away.
    pub pins: BTreeMap<u8, Option<CellName>>,
}

/// The settings, and what the writer of `main` does about them.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Rebalancing {
    /// What an operator has said.
    pub settings: Balance,
    /// The moves of its plan that have not ended.
    pub moves_left: usize,
    /// Why its last attempt has failed.
    pub failure: Option<String>,
}

impl Default for Balance {
    fn default() -> Self {
        Balance {
            when: When::default(),
            overload_seconds: 3_600,
            capacities: BTreeMap::new(),
            pins: BTreeMap::new(),
            due: false,
            paused: false,
            homes: Homes::new(),
        }
    }
}

/// The text in `synapse.balance`. Without homes it is that of version 0.2.0.
#[derive(Serialize)]
struct Stored<'a> {
    #[serde(flatten)]
    rest: &'a Balance,
    #[serde(skip_serializing_if = "Homes::is_empty")]
    homes: &'a Homes,
}

#[derive(Deserialize)]
struct StoredHomes {
    #[serde(default)]
    homes: Homes,
}

impl Balance {
    pub(crate) fn of_stored(text: &str) -> serde_json::Result<Self> {
        let StoredHomes { homes } = serde_json::from_str(text)?;
        serde_json::from_str(text).map(|rest| Balance { homes, ..rest })
    }

    pub(crate) fn stored(&self) -> serde_json::Result<String> {
        let (rest, homes) = (self, &self.homes);
        serde_json::to_string(&Stored { rest, homes })
    }

    /// A cell's share of the shards is its capacity, divided by that of all.
    #[must_use]
    pub fn capacity(&self, cell: CellName) -> u16 {
        self.capacities.get(&cell).copied().unwrap_or(CAPACITY)
    }

    pub(crate) fn apply(&mut self, change: &BalanceChange) {
        self.when = change.when.unwrap_or(self.when);
        self.overload_seconds = change.overload_seconds.unwrap_or(self.overload_seconds);
        self.capacities.extend(&change.capacities);
        self.capacities.retain(|_, capacity| *capacity != CAPACITY);
        for (shard, cell) in &change.pins {
            match cell {
                Some(cell) => self.pins.insert(*shard, *cell),
                None => self.pins.remove(shard),
            };
        }
    }

    pub(crate) fn forget(&mut self, cell: CellName) {
        self.capacities.remove(&cell);
        self.pins.retain(|_, pinned| *pinned != cell);
    }
}

impl BalanceChange {
    /// The cells that it names.
    pub fn cells(&self) -> impl Iterator<Item = CellName> {
        self.capacities.keys().chain(self.pins.values().flatten()).copied()
    }
}

#[cfg(test)]
mod tests {
    use synapse_engine_context::messages::encode;

    use super::*;

    #[test]
    fn homes_are_stored_and_change_no_released_text_or_message() {
        let released =
            r#"{"when":"cells","overload_seconds":3600,"capacities":{},"pins":{"7":"b"},"due":false,"paused":false"#;
        let [without, with] = ["}", r#","homes":{"7":"eu"}}"#].map(|end| {
            let balance = Balance::of_stored(&format!("{released}{end}")).unwrap();
            assert_eq!(balance.stored().unwrap(), format!("{released}{end}"));
            balance
        });
        assert_eq!((without.homes.len(), with.homes.len()), (0, 1));
        assert_eq!(encode(&with), encode(&without));
    }
}
