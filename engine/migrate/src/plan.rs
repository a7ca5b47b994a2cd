//! Compares the files with what is applied, and orders what is to run. No IO.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::{Applied, Error, Migration, Version};

/// How a migration stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// It has run, and its file is as it was.
    Applied,
    /// It has not run.
    Pending,
    /// Its file is not the one that has run.
    Changed,
    /// It has run, and there is no file.
    Missing,
}

/// One line of a status.
#[derive(Debug, Serialize)]
pub struct Entry<'a> {
    /// Its number.
    pub version: Version,
    /// Its name.
    pub name: &'a str,
    /// How it stands.
    pub state: State,
    /// When, where and by whom it was run.
    pub applied: Option<&'a Applied>,
}

/// Files, and the rows of `synapse.schema_versions` in their order.
#[derive(Debug)]
pub struct Plan<'a> {
    files: BTreeMap<Version, &'a Migration>,
    applied: &'a [Applied],
}

impl<'a> Plan<'a> {
    /// The plan for these.
    #[must_use]
    pub fn new(files: &'a [Migration], applied: &'a [Applied]) -> Self {
        let files = files.iter().map(|file| (file.version, file)).collect();
        Plan { files, applied }
    }

    /// What has run in its order, then the rest by number.
    #[must_use]
    pub fn entries(&self) -> Vec<Entry<'a>> {
        let mut files = self.files.clone();
        let entry = |applied: &'a Applied| Entry {
            version: applied.version,
            name: &applied.name,
            state: match files.remove(&applied.version) {
                Some(file) if file.up.checksum() == applied.checksum => State::Applied,
                Some(_) => State::Changed,
                None => State::Missing,
            },
            applied: Some(applied),
        };
        let mut entries: Vec<Entry<'a>> = self.applied.iter().map(entry).collect();
        entries.extend(files.into_values().map(|file| Entry {
            version: file.version,
            name: &file.name,
            state: State::Pending,
            applied: None,
        }));
        entries
    }

    /// What is to be applied: always the lowest number whose requirements have run.
    ///
    /// # Errors
    /// [`Error::Refused`] if an applied file is changed or missing, or if there is no such order.
    pub fn up(&self, to: Option<Version>) -> Result<Vec<&'a Migration>, Error> {
        self.check(to)?;
        let mut done: BTreeSet<Version> = self.applied.iter().map(|applied| applied.version).collect();
        let mut open = self.files.clone();
        open.retain(|version, _| !done.contains(version) && to.is_none_or(|to| *version <= to));
        if let Some(last) = done.last()
            && let Some((late, _)) = open.range(..last).find(|(_, file)| file.up.requires.is_none())
        {
            return Err(Error::Refused(format!(
                "migration {late} has not run, and the later {last} has\nhint: give it a higher number, or name its \
                 prerequisites in a first line like: -- requires: 1, 2"
            )));
        }
        let mut order = Vec::new();
        while let Some((first, file)) = open.first_key_value() {
            let lacks = |file: &Migration| {
                file.up
                    .requires
                    .iter()
                    .flatten()
                    .copied()
                    .find(|needed| !done.contains(needed))
            };
            let Some(next) = open.values().copied().find(|file| lacks(file).is_none()) else {
                let needed = lacks(file).expect("no open migration has all that it requires");
                return Err(Error::Refused(format!(
                    "migration {first} requires {needed}, which is missing, lies beyond --to, or requires it in turn"
                )));
            };
            open.remove(&next.version);
            done.insert(next.version);
            order.push(next);
        }
        Ok(order)
    }

    /// What is to be rolled back: the last migration, or all that ran after `to`. 0 stands for the beginning.
    ///
    /// # Errors
    /// [`Error::Refused`] if an applied file is changed or missing, or if one of these has no down file.
    pub fn down(&self, to: Option<Version>) -> Result<Vec<&'a Migration>, Error> {
        self.check(None)?;
        let kept = match (to, self.applied.iter().position(|applied| Some(applied.version) == to)) {
            (None, _) => self.applied.len().saturating_sub(1),
            (_, Some(at)) => at + 1,
            (Some(Version(0)), None) => 0,
            (Some(to), None) => return Err(Error::Refused(format!("migration {to} is not applied"))),
        };
        let order: Vec<_> = self.applied[kept..]
            .iter()
            .rev()
            .map(|applied| self.files[&applied.version])
            .collect();
        match order.iter().find(|file| file.down.is_none()) {
            Some(file) => Err(Error::Refused(format!(
                "migration {} has no .down.sql file",
                file.version
            ))),
            None => Ok(order),
        }
    }

    fn check(&self, to: Option<Version>) -> Result<(), Error> {
        for Entry {
            version, name, state, ..
        } in self.entries()
        {
            let what = match state {
                State::Applied | State::Pending => continue,
                State::Changed => "has changed since it ran",
                State::Missing => "has run, and its file is missing",
            };
            let hint = "restore the file, and put changes into a new migration";
            return Err(Error::Refused(format!(
                "migration {version} ({name}) {what}\nhint: {hint}"
            )));
        }
        match to.filter(|to| !self.files.contains_key(to)) {
            Some(to) => Err(Error::Refused(format!("there is no migration {to}"))),
            None => Ok(()),
        }
    }
}
