//! The catalogue as version 0.1.0 sends and reads it. It lists only the code that seems to leave something.

use std::collections::{BTreeSet, HashMap};

use serde::{Deserialize, Deserializer, Serialize};

use crate::{Leaves, Reach, Use};

/// That version reads back only the settings that it is told of.
const USUAL: [&str; 5] = ["search_path", "role", "statement_timeout", "lock_timeout", "work_mem"];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Suspects(HashMap<String, Suspect>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Suspect {
    settings: BTreeSet<String>,
    holds: bool,
    unnamed: Unnamed,
}

/// Whether it changes a setting that cannot be named.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Unnamed {
    #[default]
    No,
    Perhaps,
    Surely,
}

impl Suspects {
    pub(crate) fn of(reach: &Reach) -> Self {
        let mut all = HashMap::<_, Suspect>::new();
        for ((_, name), leaves) in reach.names.iter().filter(|(_, leaves)| leaves.is_stateful()) {
            let suspect = all.entry(name.clone()).or_default();
            suspect.holds |= leaves.has(Leaves::HOLDS);
            if leaves.has(Leaves::SETS) {
                suspect.settings = reach.settings.iter().cloned().chain(USUAL.map(String::from)).collect();
            }
            if leaves.has(Leaves::PINS) {
                suspect.unnamed = Unnamed::Surely;
            }
        }
        Suspects(all)
    }

    pub(crate) fn get(&self, how: Use, name: &str) -> Leaves {
        match self.0.get(&name.to_lowercase()).filter(|_| how != Use::Read) {
            Some(suspect) if suspect.unnamed == Unnamed::Surely => Leaves::OPAQUE | Leaves::PINS,
            Some(_) => Leaves::OPAQUE,
            None if how == Use::Write => Leaves::DRAWS,
            None => Leaves::NOTHING,
        }
    }

    pub(crate) fn settings(&self) -> BTreeSet<String> {
        let all = self.0.values().flat_map(|suspect| &suspect.settings);
        all.filter(|name| name.contains('.')).cloned().collect()
    }
}

/// Its message ends before this field.
pub(crate) fn if_sent<'de, D: Deserializer<'de>, T: Deserialize<'de>>(rest: D) -> Result<Option<T>, D::Error> {
    Ok(Option::deserialize(rest).unwrap_or_default())
}
