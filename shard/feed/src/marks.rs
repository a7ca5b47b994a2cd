//! Tells the changes that an application has made from those that the cluster has made for it.

use synapse_engine_change::Change;

use crate::summary::Row;
use crate::{MESSAGES, SCHEMA};

/// The prefix of the message before a `TRUNCATE` that the other cells do not get.
pub const ONE_CELL: &str = "synapse-one-cell";
/// The prefix of the message before the deletes of a row that changes its cell, and of its children.
pub const DEPARTS: &str = "synapse-departs";
/// The prefix of the messages around the merged rows of a branch that is written again. The first has the changes as they were
/// made, and the second is empty.
pub const MERGED: &str = "synapse-merged";
/// The prefix of the message with which another cell than `main` comes to a version of the publications. It has the number.
pub const PUBLISHED: &str = "synapse-published";
/// The prefix of the message that a journal has before the tables of each `TRUNCATE`. It is empty unless that has `CASCADE`.
pub const TRUNCATES: &str = "synapse-truncates";

/// What the changes of one commit have said so far about those that follow.
#[derive(Clone, Debug, Default)]
pub struct Marks {
    /// Whether a `TRUNCATE` is that of one cell alone.
    pub is_one_cell: bool,
    /// Whether a delete is that of a row which is inserted again.
    pub departs: bool,
    /// The last version of the publications that the transaction has made so far, or 0.
    pub published: u64,
    is_merged: bool,
    /// A schema change has rewritten this table, and deletes and inserts its rows for the peers.
    refilled: Option<(String, String)>,
}

impl Marks {
    /// Takes the next change.
    pub fn pass(&mut self, change: &Change<'_>) {
        self.departs &= matches!(change, Change::Delete { .. });
        let row = match change {
            Change::Insert { relation, new } if relation.schema == SCHEMA => Row(relation, *new),
            Change::Insert { .. } | Change::Update { .. } | Change::Delete { .. } | Change::Truncate { .. } => return,
        };
        match (row.0.name.as_str(), row.text("prefix")) {
            (MESSAGES, Some(ONE_CELL)) => self.is_one_cell = true,
            (MESSAGES, Some(DEPARTS)) => self.departs = true,
            (MESSAGES, Some(MERGED)) => self.is_merged = !row.1.get(1).flat().1.is_empty(),
            (MESSAGES, Some(PUBLISHED)) => {
                let version = str::from_utf8(row.1.get(1).flat().1).ok();
                self.published = version.and_then(|it| it.parse().ok()).unwrap_or(self.published);
            }
            ("feed_publications", _) => self.published = row.get("version").unwrap_or(self.published),
            ("ddl_outbox", _) => {
                let table = row.text("schema_name").zip(row.text("table_name"));
                let table = table.filter(|_| row.text("kind") == Some("refill"));
                self.refilled = table.map(|(schema, name)| (schema.to_owned(), name.to_owned()));
            }
            _ => {}
        }
    }

    /// Whether one server would not have made the next change, if it is one of a user's table.
    #[must_use]
    pub fn hides(&self, change: &Change<'_>) -> bool {
        let is_its = |(schema, name): &(_, _)| change.relation().name == *name && change.relation().schema == *schema;
        self.is_merged || self.refilled.as_ref().is_some_and(is_its)
    }
}

fn any_message<'a>(change: &Change<'a>) -> Option<(&'a [u8], &'a [u8])> {
    let Change::Insert { relation, new } = *change else {
        return None;
    };
    let is_message = relation.name == MESSAGES && relation.schema == SCHEMA;
    is_message.then(|| (new.get(0).flat().1, new.get(1).flat().1))
}

/// The prefix and the content, if the change is an application's logical message.
#[must_use]
pub fn message_of<'a>(change: &Change<'a>) -> Option<(&'a [u8], &'a [u8])> {
    any_message(change).filter(|it| !it.0.starts_with(b"synapse-"))
}

/// If the change is the message [`TRUNCATES`], whether that statement has `CASCADE`.
#[must_use]
pub fn begins_truncate(change: &Change<'_>) -> Option<bool> {
    let message = any_message(change).filter(|it| it.0 == TRUNCATES.as_bytes());
    message.map(|it| !it.1.is_empty())
}
