//! The triggers that fire in `main` for the rows of other cells (decision 46).

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::Events;

/// The names whose code needs `main` only for such triggers. Their footprints still have [`main`](crate::Footprint::main), so an
/// endpoint that does not forward refuses them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forwarded {
    /// Those of relations, at each of [`Events::places`].
    pub writes: HashMap<String, [bool; Events::COUNT]>,
    /// Those of functions.
    pub calls: HashSet<String>,
    /// `None` if there is no such trigger.
    pub triggers: Option<Arc<ForwardedTriggers>>,
}

/// What a cell has to be told before a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardedTriggers {
    /// Their functions, as `synapse.forwardable` labels them.
    pub labels: BTreeSet<String>,
    /// The custom settings that they may read.
    pub settings: BTreeSet<String>,
}

impl Forwarded {
    /// Whether such a write of a relation has triggers to forward.
    #[must_use]
    pub fn has_write(&self, name: &str, events: Events) -> bool {
        events.places().any(|at| self.has_event(name, at))
    }

    pub(crate) fn has_event(&self, name: &str, at: usize) -> bool {
        self.writes.get(name).is_some_and(|each| each[at])
    }
}
