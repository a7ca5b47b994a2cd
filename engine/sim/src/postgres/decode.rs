//! Logical decoding: the changes that capture gets from pgoutput for a commit.

use std::sync::Arc;

use synapse_engine_change::{ChangeSet, OpCode, Relation, Value};

use super::migration::Migrated;
use super::schema::{Datum, Row, Table};
use super::wal::{Commit, Effect, Item, Tag};

/// The relations of all tables, for each stage of migrations. They are made once for a run.
pub(crate) struct Relations([[Arc<Relation>; Table::ALL.len()]; Migrated::ALL.len()]);

impl Relations {
    pub(crate) fn new() -> Self {
        Relations(Migrated::ALL.map(|migrated| Table::ALL.map(|table| table.relation(migrated.width(table)))))
    }

    pub(crate) const fn of(&self, table: Table) -> &Arc<Relation> {
        self.at(Migrated::LAST, table)
    }

    const fn at(&self, migrated: Migrated, table: Table) -> &Arc<Relation> {
        &self.0[migrated as usize][table.index()]
    }
}

/// The row changes of a commit, in order. The caller reads the messages.
pub(crate) fn decode(commit: &Commit, relations: &Relations) -> ChangeSet {
    let mut set = ChangeSet::new();
    for item in &commit.items {
        let Item::Change { table, xid, effect } = item else {
            continue;
        };
        if !table.published() {
            continue;
        }
        let (table, effect) = match effect {
            // A delete in this table means that a displaced row is given up. It counts as a delete in the row's own
            // table, although the row is not there.
            Effect::Delete { old } if *table == Table::Displaced => {
                let old = old[..Table::Unique.columns().len()].to_vec();
                (&Table::Unique, &Effect::Delete { old })
            }
            Effect::Insert { .. } | Effect::Update { .. } | Effect::Delete { .. } | Effect::Truncate => (table, effect),
        };
        let (op, mut tuples) = change(*table, effect);
        if commit.tag == Some(Tag::Resends) {
            let others = tuples
                .iter_mut()
                .flatten()
                .enumerate()
                .skip(1)
                .filter(|(at, _)| !table.toasted(*at));
            others.for_each(|(_, value)| *value = Sent::Unchanged);
        }
        let width = commit.migrated.width(*table);
        tuples.iter_mut().for_each(|tuple| tuple.truncate(width));
        let texts: Vec<Sent> = tuples.into_iter().flatten().collect();
        let values = texts.iter().map(Sent::value);
        set.push(relations.at(commit.migrated, *table), op, xid.0, values)
            .expect("a simulated transaction is small");
    }
    set
}

/// A value as it is sent.
enum Sent {
    Null,
    Unchanged,
    Text(String),
}

impl Sent {
    fn of(datum: Datum) -> Self {
        datum.map_or(Sent::Null, |value| Sent::Text(value.to_string()))
    }

    fn value(&self) -> Value<'_> {
        match self {
            Sent::Null => Value::Null,
            Sent::Unchanged => Value::Unchanged,
            Sent::Text(text) => Value::Text(text.as_bytes()),
        }
    }
}

fn change(table: Table, effect: &Effect) -> (OpCode, Vec<Vec<Sent>>) {
    let full = |row: &Row| row.iter().map(|datum| Sent::of(*datum)).collect::<Vec<_>>();
    let key = |row: &Row| {
        let part = |(at, datum): (usize, &Datum)| if at == 0 { Sent::of(*datum) } else { Sent::Null };
        row.iter().enumerate().map(part).collect::<Vec<_>>()
    };
    match effect {
        Effect::Insert { new } => (OpCode::Insert, vec![full(new)]),
        Effect::Delete { old } if table.logs_old_rows() => (OpCode::DeleteFull, vec![full(old)]),
        Effect::Delete { old } => (OpCode::DeleteKey, vec![key(old)]),
        Effect::Truncate => (OpCode::Truncate, Vec::new()),
        Effect::Update { old, new, untouched } => {
            let part = |(at, datum): (usize, &Datum)| {
                if untouched.contains(&at) && datum.is_some() {
                    Sent::Unchanged
                } else {
                    Sent::of(*datum)
                }
            };
            let sent = new.iter().enumerate().map(part).collect();
            if table.logs_old_rows() {
                (OpCode::UpdateOldFull, vec![full(old), sent])
            } else if old[0] == new[0] {
                (OpCode::Update, vec![sent])
            } else {
                (OpCode::UpdateOldKey, vec![key(old), sent])
            }
        }
    }
}
