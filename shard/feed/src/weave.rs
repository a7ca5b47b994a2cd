//! Makes one transaction of the branches of a commit in several cells.
//!
//! No journal says how their statements have alternated. Each branch keeps its order, and they take turns so that a consumer
//! ends with the right rows: a key is inserted after other branches have deleted it, as when a row changes its cell. Each `TRUNCATE`
//! is sent once, by the last branch that comes to it.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use synapse_engine_change::{Change, Relation, Tuple};

/// What a branch still has to do, by the hash of a table or of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Due {
    Delete(u64),
    /// An update or a delete in that table. It may free a value of another unique index.
    Free(u64),
    Truncate(u64),
}

/// How much speaks against a change. The least goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Harm {
    None,
    /// Another branch may free a unique value that it needs.
    Possible,
    /// Another branch deletes its key, and so does its own.
    Passing,
    /// The deciding branch has the tables of all cells, and a consumer needs them in one statement. So it truncates last.
    Early,
    /// Another branch deletes its key afterwards.
    Deleted,
    /// Another branch truncates its table afterwards.
    Truncated,
}

/// Gets only the changes that are sent: first all of them, to [`Weave::note`], and then each in its turn.
#[derive(Debug)]
pub struct Weave {
    due: Vec<HashMap<Due, i64>>,
    last: usize,
    /// The deciding branch is amid the tables of one `TRUNCATE`.
    is_truncating: bool,
}

impl Weave {
    /// For so many branches. The deciding one is last.
    #[must_use]
    pub fn new(branches: usize) -> Self {
        Weave {
            due: vec![HashMap::new(); branches],
            last: 0,
            is_truncating: false,
        }
    }

    /// A branch has this change.
    pub fn note(&mut self, branch: usize, change: &Change<'_>) {
        for due in dues(change) {
            *self.due[branch].entry(due).or_default() += 1;
        }
    }

    /// Which branch goes on, given the next change of each that has one. `None` stands for one that is not sent.
    pub fn choose<'a>(&self, heads: impl Iterator<Item = (usize, Option<Change<'a>>)>) -> Option<usize> {
        let harms = heads.map(|(branch, head)| (head.map_or(Harm::None, |it| self.harm(branch, &it)), branch));
        let least = harms.min_by_key(|(harm, branch)| (*harm, *branch != self.last, *branch));
        least.map(|(_, branch)| branch)
    }

    /// The branch goes past its change. Returns whether the consumer gets it.
    pub fn pass(&mut self, branch: usize, change: &Change<'_>) -> bool {
        self.last = branch;
        self.is_truncating = branch + 1 == self.due.len() && matches!(change, Change::Truncate { .. });
        for due in dues(change) {
            self.due[branch].entry(due).and_modify(|count| *count -= 1);
        }
        !matches!(change, Change::Truncate { .. }) || self.truncates_ahead(branch, hash(change.relation(), None)) <= 0
    }

    /// The deciding branch comes to another `TRUNCATE`.
    pub fn begin_truncate(&mut self) {
        self.is_truncating = false;
    }

    /// How many truncates of the table this branch has passed that the slowest other one has not.
    fn truncates_ahead(&self, branch: usize, table: u64) -> i64 {
        let left = |at: usize| self.due[at].get(&Due::Truncate(table)).copied().unwrap_or(0);
        let others = (0..self.due.len()).filter(|other| *other != branch);
        others.map(left).max().unwrap_or(0) - left(branch)
    }

    fn has(&self, branch: usize, due: Due) -> bool {
        self.due[branch].get(&due).is_some_and(|count| *count > 0)
    }

    fn others_have(&self, branch: usize, due: Due) -> bool {
        (0..self.due.len()).any(|other| other != branch && self.has(other, due))
    }

    fn harm(&self, branch: usize, change: &Change<'_>) -> Harm {
        let table = hash(change.relation(), None);
        let ahead = self.truncates_ahead(branch, table);
        if ahead > 0 {
            return Harm::Truncated;
        }
        let new = match change {
            Change::Insert { new, .. } | Change::Update { old: Some(_), new, .. } => new,
            Change::Truncate { .. } if branch + 1 == self.due.len() && (ahead == 0 || !self.is_truncating) => {
                return Harm::Early;
            }
            Change::Update { old: None, .. } | Change::Delete { .. } | Change::Truncate { .. } => return Harm::None,
        };
        let key = Due::Delete(hash(change.relation(), Some(*new)));
        match (
            self.others_have(branch, key),
            self.has(branch, key) || self.has(branch, Due::Truncate(table)),
        ) {
            (true, true) => Harm::Passing,
            (true, false) => Harm::Deleted,
            (false, _) if self.others_have(branch, Due::Free(table)) => Harm::Possible,
            (false, _) => Harm::None,
        }
    }
}

fn dues(change: &Change<'_>) -> impl Iterator<Item = Due> {
    let (table, key) = (hash(change.relation(), None), |row| hash(change.relation(), Some(row)));
    let dues = match *change {
        Change::Insert { .. } => [None, None],
        Change::Update { old, new, .. } => {
            let left = old.map(|old| key(old.tuple())).filter(|old| *old != key(new));
            [Some(Due::Free(table)), left.map(Due::Delete)]
        }
        Change::Delete { old, .. } => [Some(Due::Free(table)), Some(Due::Delete(key(old.tuple())))],
        Change::Truncate { .. } => [Some(Due::Truncate(table)), None],
    };
    dues.into_iter().flatten()
}

/// Of a table, or of a key in it. All rows of a table without a key count as one.
fn hash(relation: &Relation, row: Option<Tuple<'_>>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (&relation.schema, &relation.name).hash(&mut hasher);
    if let Some(row) = row {
        relation.key().for_each(|column| row.key(column).hash(&mut hasher));
    }
    hasher.finish()
}
