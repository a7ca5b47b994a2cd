//! What code does with the seed of its session. `setseed` holds for one connection, and so for one cell.

use std::collections::HashMap;

use serde::{Deserialize, Deserializer, Serialize};

/// PostgreSQL's functions whose results follow the seed.
const DRAWING: [&str; 4] = ["random", "random_normal", "array_sample", "array_shuffle"];

/// What code does with the seed of `random()`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed {
    /// Whether the code may set the seed.
    pub sets: bool,
    /// Whether the code may draw numbers that follow the seed.
    pub draws: bool,
}

/// The code that uses the seed, by the same names as the footprints in [`Tables`](crate::Tables).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seeds {
    /// What a read of a relation, or a value of a type, does.
    pub reads: HashMap<String, Seed>,
    /// What a write of a relation does.
    pub writes: HashMap<String, Seed>,
    /// What a function does.
    pub calls: HashMap<String, Seed>,
    /// What operators and casts do.
    pub implicit: Seed,
}

impl Seed {
    /// What code that runs both does.
    #[must_use]
    pub fn and(self, other: Seed) -> Seed {
        Seed {
            sets: self.sets || other.sets,
            draws: self.draws || other.draws,
        }
    }

    /// What a function of PostgreSQL does.
    #[must_use]
    pub fn of_built_in(name: &str) -> Seed {
        Seed {
            sets: name == "setseed",
            draws: DRAWING.contains(&name),
        }
    }
}

impl Seeds {
    /// What a call of this name does.
    #[must_use]
    pub fn of_call(&self, name: &str) -> Seed {
        Seed::of_built_in(name).and(self.calls.get(name).copied().unwrap_or_default())
    }

    /// The message of a node of version 0.2.0 ends before these.
    pub(crate) fn if_sent<'de, D: Deserializer<'de>>(rest: D) -> Result<Self, D::Error> {
        Ok(Seeds::deserialize(rest).unwrap_or_default())
    }
}
