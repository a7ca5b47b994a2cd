//! Follows the chain, and names what is wrong with it. It blocks, and holds one file at a time.

use std::path::Path;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::chain::{ROTATED, files, lines, path, whole_lines};
use crate::{Act, Entry, Error, Head};

const DAMAGED: &str = "audit.damaged";
/// More would help nobody.
const FINDINGS_MAX: usize = 100;

/// What a node's log looks like.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Verdict2")]
pub struct Verdict {
    /// How many entries it has.
    pub entries: u64,
    /// The number of the last one.
    pub last: u64,
    /// What was changed or removed. Empty if the log is whole.
    pub findings: Vec<String>,
}

impl Head {
    /// Keeps the evidence that this entry is gone, before a later head takes its place.
    #[must_use]
    pub fn lost(&self) -> Act {
        Act::of_cluster(DAMAGED, json!({ "entry": self.number }))
    }
}

impl Verdict {
    /// `known` are heads that the log has had.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn of(directory: &Path, known: &[Head]) -> Result<Verdict, Error> {
        let list = || files(directory).map_err(|error| Error::new(directory, error));
        loop {
            let before = list()?;
            let verdict = Verdict::of_files(directory, &before, known)?;
            // A file that was rotated out meanwhile would count as removed.
            if list()? == before {
                return Ok(verdict);
            }
        }
    }

    fn of_files(directory: &Path, files: &[u64], known: &[Head]) -> Result<Verdict, Error> {
        let failed = |error| Error::new(directory, error);
        let (mut verdict, mut first, mut oldest) = (Verdict::default(), None, 1);
        // It is unknown after a line that is damaged.
        let mut previous = None;
        for &file in files {
            let bytes = whole_lines(directory, file).map_err(failed)?;
            for (at, line) in lines(&bytes).enumerate() {
                let Some((entry, is_sealed)) = Entry::read(line) else {
                    verdict.find(format!(
                        "line {} of {} is no entry",
                        at + 1,
                        path(directory, file).display()
                    ));
                    continue;
                };
                verdict.entries += 1;
                if !is_sealed {
                    (verdict.last, previous) = (first.map_or(file + at as u64, |_| verdict.last + 1), None);
                    first.get_or_insert(verdict.last);
                    verdict.find(format!("entry {} was changed", verdict.last));
                    continue;
                }
                if first.is_none() {
                    (first, verdict.last) = (Some(entry.number), entry.number.saturating_sub(1));
                }
                if entry.number <= verdict.last {
                    let (number, last) = (entry.number, verdict.last);
                    verdict.find(format!("entry {number} is out of its place, after entry {last}"));
                    continue;
                }
                verdict.follow(&entry, previous.take(), known);
                if entry.act.what == ROTATED {
                    oldest = entry.act.detail["oldest"].as_u64().unwrap_or(oldest);
                }
                previous = Some(entry.hash);
            }
        }
        verdict.removed(oldest, first.unwrap_or(oldest));
        let end = known.iter().map(|head| head.number).max().unwrap_or(0);
        verdict.removed(verdict.last + 1, end + 1);
        Ok(verdict)
    }

    fn follow(&mut self, entry: &Entry, previous: Option<String>, known: &[Head]) {
        let number = entry.number;
        self.removed(self.last + 1, number);
        if number == self.last + 1 && previous.is_some_and(|hash| hash != entry.previous) {
            self.find(format!("entry {} was changed, and given a new hash", self.last));
        }
        if known.iter().any(|it| it.number == number && it.hash != entry.hash) {
            self.find(format!(
                "entry {number} or an earlier one was changed, and the hashes with it"
            ));
        }
        if entry.act.what == DAMAGED {
            let (lost, time) = (&entry.act.detail["entry"], &entry.time);
            self.find(format!("entry {lost} was changed or removed before {time}"));
        }
        self.last = number;
    }

    /// Those from `first` on and before `end`, if there are any.
    fn removed(&mut self, first: u64, end: u64) {
        match end.saturating_sub(first) {
            0 => {}
            1 => self.find(format!("entry {first} was removed")),
            _ => self.find(format!("entries {first} to {} were removed", end - 1)),
        }
    }

    fn find(&mut self, finding: String) {
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(finding);
        }
    }
}
