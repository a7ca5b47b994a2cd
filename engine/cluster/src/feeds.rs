//! What every node has to know of the change feeds (decision 52). These are settings, which members of all versions keep.

use std::collections::BTreeMap;

use synapse_engine_identity::VersionVector;

use crate::{Command, State};

const FLOOR: &str = "feed/";
const LOST: &str = "lost-feed/";
const CONFLICT: &str = "feed-conflict/";

/// The feeds, by their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holds {
    /// For each that is not lost: journals keep all that comes after this.
    pub floors: BTreeMap<String, VersionVector>,
    /// Why each of the others is lost.
    pub lost: BTreeMap<String, String>,
    /// The tables in which a node has resolved a conflict. The writer of `main` finds the feeds that have them.
    pub conflicts: Vec<String>,
}

impl Holds {
    /// As the members have agreed. A floor that cannot be read holds everything.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let lost = BTreeMap::from_iter(state.settings_below(LOST).map(|(name, why)| (name.into(), why.into())));
        let floors = state
            .settings_below(FLOOR)
            .filter(|(name, _)| !lost.contains_key(*name));
        Holds {
            floors: floors
                .map(|(name, floor)| (name.to_owned(), serde_json::from_str(floor).unwrap_or_default()))
                .collect(),
            conflicts: state.settings_below(CONFLICT).map(|it| it.0.to_owned()).collect(),
            lost,
        }
    }

    /// Whether there is no feed, and nothing is left of one.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Holds::default()
    }

    /// Whether there is such a feed, lost or not.
    #[must_use]
    pub fn has(&self, feed: &str) -> bool {
        self.floors.contains_key(feed) || self.lost.contains_key(feed)
    }

    /// What makes all feeds lost.
    pub fn lose_all(self, why: String) -> impl Iterator<Item = Command> {
        self.floors.into_keys().map(move |feed| Command::Set {
            name: lost_setting(&feed),
            value: Some(why.clone()),
        })
    }
}

/// The name of the setting with a feed's floor.
#[must_use]
pub fn floor_setting(feed: &str) -> String {
    format!("{FLOOR}{feed}")
}

/// Its value.
#[must_use]
pub fn floor_text(floor: &VersionVector) -> String {
    serde_json::to_string(floor).expect("names and numbers always encode")
}

/// The name of the setting that says why a feed is lost.
#[must_use]
pub fn lost_setting(feed: &str) -> String {
    format!("{LOST}{feed}")
}

/// The name of the setting that tells of a conflict in `schema.table`.
#[must_use]
pub fn conflict_setting(table: &str) -> String {
    format!("{CONFLICT}{table}")
}
