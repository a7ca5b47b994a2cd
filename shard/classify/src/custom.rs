//! Names of custom settings, like `app.tenant`.
//!
//! A server process never forgets such a name. Before its first `SET` the setting does not exist, and afterwards it is `''`
//! at the least.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// So many names fit into the memory that each client has for itself. More count as any.
const NAMES_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 128;

/// A set of such names. Cheap to copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CustomNames {
    /// The empty set.
    #[default]
    None,
    /// At least one.
    These(Arc<BTreeSet<String>>),
    /// A name is computed, so it may be any.
    Any,
}

/// What a text may do with custom settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CustomSettings {
    /// Those that exist afterwards, be it only for a `SET LOCAL`.
    pub sets: CustomNames,
    /// Those that the text itself reads, in a way that tells `''` from a missing one.
    pub reads: CustomNames,
    /// Those that its transaction may read in that way, through any code of the database.
    pub may_read: CustomNames,
}

impl CustomNames {
    /// Leaves out the names of PostgreSQL's settings, and of ours.
    pub fn of<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        let is_custom = |name: &&str| name.contains('.') && !name.starts_with("synapse.");
        let names = BTreeSet::from_iter(names.into_iter().filter(is_custom).map(str::to_lowercase));
        match names.len() {
            0 => CustomNames::None,
            ..=NAMES_MAX if names.iter().all(|name| name.len() <= NAME_BYTES_MAX) => {
                CustomNames::These(Arc::new(names))
            }
            _ => CustomNames::Any,
        }
    }

    /// Makes it the union of both.
    pub fn add(&mut self, more: &Self) {
        match (&*self, more) {
            (CustomNames::Any, _) | (_, CustomNames::None) => {}
            (CustomNames::None, _) | (_, CustomNames::Any) => *self = more.clone(),
            (CustomNames::These(these), CustomNames::These(more)) => {
                if !more.is_subset(these) {
                    *self = CustomNames::of(these.union(more).map(String::as_str));
                }
            }
        }
    }

    /// Whether it may have this name, which is in lower case.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        match self {
            CustomNames::None => false,
            CustomNames::These(these) => these.contains(name),
            CustomNames::Any => true,
        }
    }

    /// Whether it may have a name that is `among` those, and that `other` lacks.
    #[must_use]
    pub fn exceeds(&self, other: &Self, among: &Self) -> bool {
        match (self, among) {
            (CustomNames::None, _) | (_, CustomNames::None) => false,
            (CustomNames::These(these), both) | (both, CustomNames::These(these)) => {
                these.iter().any(|name| both.has(name) && !other.has(name))
            }
            (CustomNames::Any, CustomNames::Any) => *other != CustomNames::Any,
        }
    }
}

impl CustomSettings {
    /// Whether the text has nothing to do with them.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        matches!(
            (&self.sets, &self.reads, &self.may_read),
            (CustomNames::None, CustomNames::None, CustomNames::None)
        )
    }
}
