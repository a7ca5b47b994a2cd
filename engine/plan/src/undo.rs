//! What the rows of void commits would be without them.

use std::collections::BTreeMap;
use std::sync::Arc;

use synapse_engine_change::{Change, Old, Tuple};
use synapse_engine_identity::{Hlc, RowId, TableId, TxnId};
use synapse_engine_replication::Rules;

use crate::batch::present;
use crate::{Added, Batch, Error, KeylessStep, Mapping, Row, Rows, Step, Table, Whole, rows_of, sum};

/// A row without the void commits.
#[derive(Debug)]
pub enum Without {
    /// It does not exist.
    Absent,
    /// It has these values.
    Known(Whole),
    /// The stream has no old row, so a peer has to be asked.
    Unknown,
}

/// A void commit.
pub type Commit = (TxnId, Hlc);

/// What void commits did to one table.
#[derive(Debug)]
pub struct Touched {
    /// The table.
    pub table: Arc<Table>,
    /// Each with its key.
    pub rows: BTreeMap<RowId, (Whole, Without)>,
    /// The first void commit that wrote each of them.
    pub by: BTreeMap<RowId, Commit>,
    /// Without a key: rows that came (true) or went, in order.
    pub keyless: Vec<(bool, Whole, Commit)>,
}

/// Takes this node's changes after the end of its term, in order.
#[derive(Debug, Default)]
pub struct Undo(pub BTreeMap<TableId, Touched>);

fn whole(row: &Row<'_>) -> Whole {
    Whole::of(row.len(), []).with(row)
}

fn images<'a>(change: &Change<'a>) -> (Option<Old<'a>>, Option<Tuple<'a>>) {
    match *change {
        Change::Insert { new, .. } => (None, Some(new)),
        Change::Update { old, new, .. } => (old.or(Some(Old::Key(new))), Some(new)),
        Change::Delete { old, .. } => (Some(old), None),
        Change::Truncate { .. } => (None, None),
    }
}

impl Undo {
    /// A change of a void commit. The first one of each row tells what the row was.
    pub fn void(&mut self, mapping: &Mapping, change: &Change<'_>, by: Commit) {
        let (table, (old, new)) = (mapping.table(), images(change));
        let touched = self.0.entry(table.id).or_insert_with(|| Touched {
            table: Arc::clone(table),
            rows: BTreeMap::new(),
            by: BTreeMap::new(),
            keyless: Vec::new(),
        });
        let [Some(first), second] = rows_of(mapping, change) else {
            touched
                .keyless
                .extend(old.map(|old| (false, whole(&mapping.row(old.tuple())), by)));
            touched
                .keyless
                .extend(new.map(|new| (true, whole(&mapping.whole(old, new)), by)));
            return;
        };
        let mut was = |row, tuple, without| {
            touched.by.entry(row).or_insert(by);
            touched
                .rows
                .entry(row)
                .or_insert_with(|| (whole(&mapping.key_row(tuple)), without));
        };
        match old {
            Some(Old::Full(old)) => was(first, old, Without::Known(whole(&mapping.row(old)))),
            Some(Old::Key(old)) => was(first, old, Without::Unknown),
            None => {}
        }
        if let Some(new) = new {
            was(second.unwrap_or(first), new, Without::Absent);
        }
    }

    /// A change that stands, such as a write past the endpoints. It acts on the rows as it does at a peer.
    pub fn standing(&mut self, mapping: &Mapping, change: &Change<'_>, rules: &Rules) -> Result<(), Error> {
        if matches!(change, Change::Truncate { .. }) {
            self.0.remove(&mapping.table().id);
        }
        let (Some(touched), [Some(first), second]) = (self.0.get_mut(&mapping.table().id), rows_of(mapping, change))
        else {
            return Ok(());
        };
        let (old, new) = images(change);
        // A row that is deleted, or inserted whole, is the same everywhere.
        let (Some(old), Some(new)) = (old, new) else {
            touched.rows.remove(&first);
            return Ok(());
        };
        if let Some(moved) = second {
            touched.rows.remove(&moved);
            // It may have taken void values along that the stream leaves out.
            if touched.rows.remove(&first).is_some() && matches!(old, Old::Key(_)) {
                touched
                    .rows
                    .insert(moved, (whole(&mapping.key_row(new)), Without::Unknown));
                touched.by.insert(moved, touched.by[&first]);
            }
            return Ok(());
        }
        match touched.rows.get_mut(&first) {
            Some((_, Without::Known(row))) => *row = updated(row, mapping, (old, new), rules)?,
            // A peer that lacks the row makes it from the update, if that has all values. Only a whole old row makes sure of it.
            Some((_, without @ Without::Absent)) if matches!(old, Old::Key(_)) => {
                *without = Without::Unknown;
            }
            Some((_, Without::Absent)) => drop(touched.rows.remove(&first)),
            Some((_, Without::Unknown)) | None => {}
        }
        Ok(())
    }
}

fn updated(row: &Whole, mapping: &Mapping, (old, new): (Old<'_>, Tuple<'_>), rules: &Rules) -> Result<Whole, Error> {
    let before = row.row();
    let mut sums = Vec::new();
    for column in rules.counters.iter() {
        let added = Added {
            old: mapping.value(old.tuple(), column),
            new: mapping.value(new, column),
            planned: false,
        };
        sums.push((
            column,
            sum(before[usize::from(column.0)], [added])?.map(String::into_bytes),
        ));
    }
    Ok(row
        .clone()
        .with(&mapping.carried(Some(old), new, rules))
        .with(&Whole::of(before.len(), sums).row()))
}

impl Touched {
    /// Deletes all touched rows, so that no void value is in the way of a unique index. Without a key it is the whole undo.
    #[must_use]
    pub fn clear(&self) -> Batch<'_> {
        let mut batch = self.batch(Step::Delete, |(key, _)| Some(key));
        batch.steps.extend(self.keyless.iter().rev().map(|(came, row, _)| {
            let (table, row) = (Arc::clone(&self.table), row.row());
            if *came {
                Step::Keyless {
                    table,
                    step: KeylessStep::Delete { old: row },
                }
            } else {
                Step::InsertKeyless {
                    table,
                    columns: present(&row),
                    rows: vec![row],
                }
            }
        }));
        batch
    }

    /// Inserts the rows that exist without the void commits.
    #[must_use]
    pub fn restore(&self) -> Batch<'_> {
        self.batch(Step::Insert, |(_, without)| match without {
            Without::Known(row) => Some(row),
            Without::Absent | Without::Unknown => None,
        })
    }

    fn batch<'a>(&'a self, step: fn(Rows<'a>) -> Step<'a>, pick: fn(&(Whole, Without)) -> Option<&Whole>) -> Batch<'a> {
        let (mut batch, mut by_columns) = (Batch::default(), BTreeMap::<_, Vec<_>>::new());
        for (id, row) in self.rows.iter().filter_map(|(id, row)| Some((*id, pick(row)?.row()))) {
            batch.rows.insert(id, (Arc::clone(&self.table), row.clone()));
            by_columns.entry(present(&row)).or_default().push((id, row));
        }
        batch.steps.extend(by_columns.into_iter().map(|(columns, rows)| {
            step(Rows {
                table: Arc::clone(&self.table),
                columns,
                counters: Vec::new(),
                rows,
            })
        }));
        batch
    }
}
