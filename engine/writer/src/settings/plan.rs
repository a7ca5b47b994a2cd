//! Which settings a cell has, and what a server has to change to have them too.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The settings of a cell. The metadata log has them as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Agreed {
    /// The writer that has written this.
    pub(crate) by: String,
    /// `None` stands for the built-in default. So does a name that is missing, unless it needs a restart: such a setting
    /// often sizes a server for its machine, and counts only once it has been changed on a writer.
    pub(crate) values: BTreeMap<String, Option<String>>,
    /// What that writer's files had. Only a change from this is a change for the cell.
    files: BTreeMap<String, String>,
    /// Its `[replication] local-settings`.
    local: BTreeSet<String>,
    /// Whether its server has loaded the last change.
    pub(crate) is_loaded: bool,
}

/// A setting in a server's files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) value: String,
    /// Whether `ALTER SYSTEM` has set it.
    pub(crate) is_altered: bool,
}

/// A setting that a server knows, and that does not belong to its machine.
#[derive(Clone, Debug, Default)]
pub(crate) struct Known {
    pub(crate) needs_restart: bool,
    pub(crate) built_in: Option<String>,
}

/// One server.
#[derive(Clone, Debug, Default)]
pub(crate) struct Server {
    pub(crate) files: BTreeMap<String, Entry>,
    pub(crate) known: BTreeMap<String, Known>,
    /// The settings that the operator has declared local.
    pub(crate) local: BTreeSet<String>,
}

/// An `ALTER SYSTEM`: a name and its value, or `None` for a `RESET`.
pub(crate) type Change = (String, Option<String>);

impl Server {
    /// `None` for a setting that stays on this server. Those of applications and extensions have a dot, and need not be known.
    fn shared(&self, name: &str) -> Option<Known> {
        let known = self.known.get(name).cloned();
        let known = known.or_else(|| name.contains('.').then(Known::default));
        known.filter(|_| !self.local.contains(name))
    }

    /// The cell's settings while this server is that of the writer `me`.
    pub(crate) fn publish(&self, me: &str, before: Option<&Agreed>, has_reloaded: bool) -> Agreed {
        let shared = self.files.iter().filter(|(name, _)| self.shared(name).is_some());
        let files = BTreeMap::from_iter(shared.map(|(name, entry)| (name.clone(), entry.value.clone())));
        let mut values = before.map(|it| it.values.clone()).unwrap_or_default();
        let mut is_loaded = has_reloaded || before.is_none_or(|it| it.is_loaded || it.by != me);
        match before {
            None => {
                let at_once = files.iter().filter(|(name, _)| !self.needs_restart(name));
                values.extend(at_once.map(|(name, value)| (name.clone(), Some(value.clone()))));
            }
            Some(before) if before.by == me && before.files != files => {
                let names = before.files.keys().chain(files.keys());
                let changed = names.filter(|name| before.files.get(*name) != files.get(*name));
                values.extend(changed.map(|name| (name.clone(), files.get(name).cloned())));
                is_loaded = has_reloaded;
            }
            // What a new writer could not take over is no change.
            Some(_) => {}
        }
        values.retain(|name, _| !self.local.contains(name));
        Agreed {
            by: me.to_owned(),
            local: self.local.clone(),
            values,
            files,
            is_loaded,
        }
    }

    /// The shared settings whose lines differ from those of an earlier reading, if there was one.
    pub(crate) fn changed_since(&self, before: &Server) -> Vec<String> {
        let names = before.files.keys().chain(self.files.keys());
        let is_changed =
            |name: &&String| before.files.get(*name) != self.files.get(*name) && before.shared(name).is_some();
        Vec::from_iter(names.filter(is_changed).filter(|_| !before.known.is_empty()).cloned())
    }

    /// Takes the lines of these names from a later reading, and no others.
    pub(crate) fn take_lines(&mut self, names: &[String], later: BTreeMap<String, Entry>) {
        self.files.retain(|name, _| !names.contains(name));
        self.files
            .extend(later.into_iter().filter(|(name, _)| names.contains(name)));
    }

    /// Makes this server's values of these names the cell's.
    pub(crate) fn publish_also(&self, agreed: &mut Agreed, names: &BTreeSet<String>, has_reloaded: bool) {
        for name in names {
            let value = self.files.get(name).map(|it| it.value.clone());
            agreed.values.insert(name.clone(), value);
            agreed.is_loaded = has_reloaded;
        }
    }

    fn needs_restart(&self, name: &str) -> bool {
        self.known.get(name).is_some_and(|it| it.needs_restart)
    }

    /// What this server has to change to have the settings of its cell.
    pub(crate) fn changes(&self, agreed: &Agreed) -> Vec<Change> {
        let names = BTreeSet::from_iter(agreed.values.keys().chain(self.files.keys()));
        let change = |name: &String| {
            let known = self.shared(name).filter(|_| !agreed.local.contains(name))?;
            let wanted = match agreed.values.get(name) {
                None if known.needs_restart => return None,
                wanted => wanted.cloned().flatten(),
            };
            self.change(name, wanted)
        };
        names.into_iter().filter_map(change).collect()
    }

    /// What gives one setting this value, or its built-in default.
    pub(crate) fn change(&self, name: &str, wanted: Option<String>) -> Option<Change> {
        let (own, known) = (self.files.get(name), self.known.get(name));
        let default = known.and_then(|it| it.built_in.clone()).unwrap_or_default();
        let value = match (wanted, own) {
            (Some(wanted), own) => own.is_none_or(|own| own.value != wanted).then_some(Some(wanted)),
            (None, Some(own)) if own.value == default => None,
            (None, Some(own)) if own.is_altered => Some(None),
            // No statement removes a line of `postgresql.conf`.
            (None, Some(_)) => Some(Some(default)),
            (None, None) => None,
        };
        value.map(|value| (name.to_owned(), value))
    }
}

#[cfg(test)]
mod tests;
