//! What the order of the feed needs to know of one commit.

use serde::{Deserialize, Serialize};
use synapse_engine_change::{Change, Part, Relation, Transaction, Tuple, Value};
use synapse_engine_identity::{CellName, Hlc};
use synapse_wal_types::Lsn;

/// No consumer gets the rows of this schema.
pub const SCHEMA: &str = "synapse";
/// The relation in [`SCHEMA`] under which a journal has logical messages. It is no table.
pub const MESSAGES: &str = "messages";
/// The prefix of the message with which each transaction of a mover begins, in a journal.
pub const MOVE: &str = "synapse-move";

/// A commit in several cells, or a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Id(pub i64);

/// What a commit has to do with one in another cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tie {
    /// It stores a prepared branch. Whatever that has waited for comes before it, and no later commit conflicts with that.
    Stores(Id),
    /// It decides for the branch in that cell.
    Decides(Id, CellName),
    /// It is the branch for which that cell has decided.
    Branch(Id, CellName),
    /// It gives the shards of a move.
    Gives(Id),
    /// It takes them from that cell.
    Takes(Id, CellName),
}

/// One commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Where it ends in its origin's log.
    pub lsn: Lsn,
    /// Its hybrid time.
    pub time: Hlc,
    /// The number of its changes. Each advances the position, also if no consumer gets it.
    pub changes: u64,
    /// Whether it has something that a consumer may want.
    pub is_wanted: bool,
    /// Whether it fills several blocks.
    pub is_split: bool,
    /// The last version of a publication that it has written.
    pub published: Option<u64>,
    /// Its ties.
    pub ties: Vec<Tie>,
    /// Whether a mover has made it.
    pub is_move: bool,
    /// Whether it was not provisional. It may have been made on another node than the writer.
    pub is_direct: bool,
    /// Whether it deletes a stored branch. If it is that branch, it is written again, and has had no locks meanwhile.
    pub is_redone: bool,
}

impl Summary {
    /// Adds a transaction of a block, or its next part.
    pub fn add<'a>(&mut self, txn: &Transaction, changes: impl Iterator<Item = Change<'a>>) {
        (self.lsn, self.time, self.is_split) = (txn.lsn, txn.hlc, txn.part != Part::Whole);
        self.is_direct = txn.term.is_none();
        // Only the commit that gives or takes shards writes both a note and the placement.
        let (mut note, mut gives) = (None, None);
        for change in changes {
            self.changes += 1;
            let relation = change.relation();
            if relation.schema != SCHEMA {
                self.is_wanted = true;
                continue;
            }
            let (Change::Insert { new, .. } | Change::Update { new, .. }) = change else {
                self.is_redone |= relation.name == "parts";
                continue;
            };
            let row = Row(relation, new);
            match (relation.name.as_str(), matches!(change, Change::Insert { .. })) {
                (MESSAGES, true) if row.text("prefix") == Some(MOVE) => self.is_move = true,
                (MESSAGES, true) => self.is_wanted = true,
                ("parts", true) => self.ties.extend(row.get("id").map(|id| Tie::Stores(Id(id)))),
                ("commits", true) => self.ties.extend(row.commit()),
                ("past_commits", true) => note = row.get("digest").map(Id).zip(row.get("cell")),
                ("placement", _) => gives = Some(row.text("stage") == Some("given")),
                ("feed_publications", true) => self.published = self.published.max(row.get("version")),
                _ => {}
            }
        }
        self.ties
            .extend(note.zip(gives).map(|((id, other), gives)| match gives {
                true => Tie::Gives(id),
                false => Tie::Takes(id, other),
            }));
        self.is_wanted = (self.is_wanted || self.published.is_some()) && !self.is_move;
    }
}

pub(crate) struct Row<'a>(pub(crate) &'a Relation, pub(crate) Tuple<'a>);

impl Row<'_> {
    pub(crate) fn text(&self, column: &str) -> Option<&str> {
        match self.1.get(self.0.columns.iter().position(|it| it.name == column)?) {
            Value::Text(bytes) => str::from_utf8(bytes).ok(),
            Value::Null | Value::Unchanged | Value::Binary(_) => None,
        }
    }

    pub(crate) fn get<T: std::str::FromStr>(&self, column: &str) -> Option<T> {
        self.text(column)?.parse().ok()
    }

    fn commit(&self) -> Option<Tie> {
        let (id, cell) = (Id(self.get("id")?), self.get("cell")?);
        Some(match self.text("decides")? {
            "t" => Tie::Decides(id, cell),
            _ => Tie::Branch(id, cell),
        })
    }
}
