//! The options of a run, and its report.

use std::collections::BTreeMap;

use crate::failover::Mutant;
use crate::postgres::Table;

/// The options of a run. Everything else follows from the seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Number of nodes, 2 to 7; `None`: the seed decides.
    pub nodes: Option<usize>,
    /// Number of transactions of each node's applications.
    pub transactions: u64,
    /// Keys per table. Fewer keys mean more conflicts.
    pub keys: u64,
    /// The only table that applications write; `None`: all of them.
    pub table: Option<Table>,
    /// The only policy that is set, by its number in `policies`.
    pub policy: Option<u64>,
    /// How often applications that paused go on together, in microseconds: see `workload`. The shorter this time, the
    /// more happens in a run.
    pub lull_micros: u64,
    /// How long a statement of the mender typically takes to reach its server, in microseconds; `None`: as long as one
    /// of the applier's.
    pub mender_micros: Option<u64>,
    /// Number of rows whose registers are kept in memory.
    pub registers_max: usize,
    /// Whether there are crashes, broken links, clock jumps and failing statements.
    pub faults: bool,
    /// Whether applications use TRUNCATE.
    pub truncates: bool,
    /// Whether each node creates [`Table::Grown`], grants the engine its rights and changes it, at its own times.
    pub migrations: bool,
    /// Whether nodes join, leave, die and come back.
    pub members: bool,
    /// Whether applications write through one writer with quorum commit, while it fails over, journals fill up, the schema
    /// changes, and nodes join and leave.
    pub joined: bool,
    /// A rule that the daemons of the joined world break. No flag sets it.
    pub mutant: Option<Mutant>,
    /// Whether the foreign key is ON DELETE SET NULL instead of CASCADE.
    pub sets_null: bool,
    /// Whether to record what happened, for a person to read: see `Violation::trace`.
    pub trace: bool,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            nodes: None,
            transactions: 14,
            keys: 5,
            table: None,
            policy: None,
            lull_micros: 800_000,
            mender_micros: None,
            registers_max: 8,
            faults: true,
            truncates: true,
            migrations: false,
            members: false,
            joined: false,
            mutant: None,
            sets_null: false,
            trace: false,
        }
    }
}

/// An unknown flag, or a flag with an invalid number.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{word} {wrong}")]
pub struct WrongFlag {
    word: String,
    wrong: &'static str,
}

impl Options {
    /// Every flag that [`Self::flag`] reads.
    pub const FLAGS: &str = "[--nodes N] [--transactions N] [--keys N] [--table NAME] [--policy N] [--lull MICROS] [--mender MICROS] [--registers N] [--no-faults] [--no-truncates] [--migrations] [--members] [--joined] [--set-null]";

    /// Reads one flag, and takes its number from `words` if it has one. Returns whether it is a flag of a run.
    ///
    /// # Errors
    /// When the number is missing or out of bounds.
    pub fn flag(&mut self, word: &str, words: &mut impl Iterator<Item = String>) -> Result<bool, WrongFlag> {
        if word == "--table" {
            self.table = words
                .next()
                .and_then(|name| Table::named(&name))
                .filter(|t| t.is_written());
            let (word, wrong) = (word.to_owned(), "wants the name of a table that applications write");
            return self.table.map(|_| true).ok_or(WrongFlag { word, wrong });
        }
        let mut number = |low: u64, high: u64, wrong: &'static str| {
            let number = words.next().and_then(|text| text.parse::<u64>().ok());
            let found = number.filter(|number| (low..=high).contains(number));
            let word = word.to_owned();
            found.ok_or(WrongFlag { word, wrong })
        };
        let some = "wants a number above 0";
        match word {
            "--nodes" => self.nodes = usize::try_from(number(2, 7, "wants 2 to 7")?).ok(),
            "--transactions" => self.transactions = number(1, u64::MAX, some)?,
            "--keys" => self.keys = number(1, u64::MAX, some)?,
            "--policy" => self.policy = Some(number(0, u64::MAX, "wants the number of a policy")?),
            "--lull" => self.lull_micros = number(1, u64::MAX, some)?,
            "--mender" => self.mender_micros = Some(number(1, u64::MAX, some)?),
            "--registers" => self.registers_max = usize::try_from(number(1, u64::MAX, some)?).unwrap_or(usize::MAX),
            "--no-faults" => self.faults = false,
            "--no-truncates" => self.truncates = false,
            "--migrations" => self.migrations = true,
            "--members" => self.members = true,
            "--joined" => self.joined = true,
            "--set-null" => self.sets_null = true,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// The flags that turn the default options into these. A replay needs them.
    #[must_use]
    pub fn flags(&self) -> String {
        let Options {
            nodes,
            transactions,
            keys,
            table,
            policy,
            lull_micros,
            mender_micros,
            registers_max,
            faults,
            truncates,
            migrations,
            members,
            joined,
            mutant: _,
            sets_null,
            trace: _,
        } = self;
        let usual = Options::default();
        let flags = [
            nodes.filter(|_| *nodes != usual.nodes).map(|n| format!("--nodes {n}")),
            (*transactions != usual.transactions).then(|| format!("--transactions {transactions}")),
            (*keys != usual.keys).then(|| format!("--keys {keys}")),
            table.map(|table| format!("--table {}", table.name())),
            policy.map(|policy| format!("--policy {policy}")),
            (*lull_micros != usual.lull_micros).then(|| format!("--lull {lull_micros}")),
            mender_micros.map(|micros| format!("--mender {micros}")),
            (*registers_max != usual.registers_max).then(|| format!("--registers {registers_max}")),
            (*faults != usual.faults).then(|| "--no-faults".to_owned()),
            (*truncates != usual.truncates).then(|| "--no-truncates".to_owned()),
            migrations.then(|| "--migrations".to_owned()),
            members.then(|| "--members".to_owned()),
            joined.then(|| "--joined".to_owned()),
            sets_null.then(|| "--set-null".to_owned()),
        ];
        flags.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }
}

/// What happened in one run or in several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Number of runs.
    pub seeds: u64,
    counts: BTreeMap<&'static str, u64>,
    conflicts: BTreeMap<&'static str, u64>,
}

impl Report {
    /// How often `what` happened: `guarded`, `dropped out`, `exact`, `re-checked`, `barriers`, `engine crashes`,
    /// `server crashes`, `commits forgotten`, `retries`, `held`, `duplicates`, …
    #[must_use]
    pub fn count(&self, what: &str) -> u64 {
        self.counts.get(what).copied().unwrap_or_default()
    }

    /// All counts, by name.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        self.counts.iter().map(|(what, count)| (*what, *count))
    }

    /// Conflicts by kind.
    pub fn conflicts(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        self.conflicts.iter().map(|(kind, count)| (*kind, *count))
    }

    /// Adds the counts of another run.
    pub fn merge(&mut self, other: &Report) {
        self.seeds += other.seeds;
        for (what, count) in &other.counts {
            *self.counts.entry(what).or_default() += count;
        }
        for (kind, count) in &other.conflicts {
            *self.conflicts.entry(kind).or_default() += count;
        }
    }

    pub(crate) fn add(&mut self, what: &'static str, count: usize) {
        *self.counts.entry(what).or_default() += count as u64;
    }

    pub(crate) fn conflict(&mut self, kind: &'static str) {
        *self.conflicts.entry(kind).or_default() += 1;
    }
}
