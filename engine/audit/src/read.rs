//! Finds entries. It blocks, and holds one file at a time.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::chain::{files, lines, whole_lines};
use crate::{Entry, Error, Head};

/// Which entries are wanted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Filter {
    /// Those of this time or later, in the form of [`Entry::time`].
    pub since: Option<String>,
    /// Those before this time.
    pub before: Option<String>,
    /// Those of this token or role, with or without its kind.
    pub who: Option<String>,
    /// Those whose `what` begins with this.
    pub what: Option<String>,
    /// The latest so many.
    pub limit: usize,
}

/// Lines as they are stored.
#[derive(Debug)]
pub struct Lines {
    /// With their line ends.
    pub text: Vec<u8>,
    /// The last of them.
    pub last: Entry,
}

impl Filter {
    /// The latest first.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn list(&self, directory: &Path) -> Result<Vec<Entry>, Error> {
        let (mut found, failed) = (Vec::new(), |error| Error::new(directory, error));
        for file in files(directory).map_err(failed)?.into_iter().rev() {
            if found.len() == self.limit {
                break;
            }
            let bytes = whole_lines(directory, file).map_err(failed)?;
            let entries = lines(&bytes).rev().filter_map(|it| serde_json::from_slice(it).ok());
            let room = self.limit - found.len();
            found.extend(entries.filter(|entry| self.takes(entry)).take(room));
        }
        Ok(found)
    }

    fn takes(&self, Entry { time, act, .. }: &Entry) -> bool {
        let name = act.who.split_once(':').map_or("", |it| it.1);
        self.since.as_ref().is_none_or(|since| time >= since)
            && self.before.as_ref().is_none_or(|before| time < before)
            && self.who.as_ref().is_none_or(|who| *who == act.who || who == name)
            && self.what.as_ref().is_none_or(|what| act.what.starts_with(what))
    }
}

impl Lines {
    /// The next entries after the number `after`, up to `until` or the end of their file.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn between(directory: &Path, after: u64, until: u64) -> Result<Option<Lines>, Error> {
        let failed = |error| Error::new(directory, error);
        let all = files(directory).map_err(failed)?;
        let first = all.iter().rposition(|file| *file <= after + 1).unwrap_or(0);
        for file in all.into_iter().skip(first) {
            let (bytes, mut text, mut last) = (whole_lines(directory, file).map_err(failed)?, Vec::new(), None);
            for line in lines(&bytes) {
                let entry = serde_json::from_slice::<Entry>(line).ok();
                if let Some(entry) = entry.filter(|it| it.number > after && it.number <= until) {
                    text.extend(line);
                    last = Some(entry);
                }
            }
            if let Some(last) = last {
                return Ok(Some(Lines { text, last }));
            }
        }
        Ok(None)
    }
}

impl Head {
    /// Whether the log still has this entry, or begins after it.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn is_in(&self, directory: &Path) -> Result<bool, Error> {
        let oldest = files(directory).map_err(|error| Error::new(directory, error))?;
        let found = Lines::between(directory, self.number.saturating_sub(1), self.number)?;
        Ok(self.number < oldest.first().copied().unwrap_or(1) || found.is_some_and(|it| it.last.hash == self.hash))
    }
}
