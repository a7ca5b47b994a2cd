//! What code does with the seed of its session. `setseed` holds for one connection, and so for one cell.

use serde::{Deserialize, Serialize};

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

impl Seed {
    /// Code that neither sets the seed nor draws.
    pub const UNUSED: Seed = Seed {
        sets: false,
        draws: false,
    };

    /// What code that runs both does.
    #[must_use]
    pub fn and(self, other: Seed) -> Seed {
        Seed {
            sets: self.sets || other.sets,
            draws: self.draws || other.draws,
        }
    }

    pub(crate) fn of_built_in(name: &str) -> Seed {
        Seed {
            sets: name == "setseed",
            draws: DRAWING.contains(&name),
        }
    }
}
