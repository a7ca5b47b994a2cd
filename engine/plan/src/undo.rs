//! What the rows of void commits would be without them.
//!
//! Each row's fate follows from the changes of that row alone. So a large undo is worked out in [`Slice`]s, one at a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use synapse_engine_change::{Change, Old, Tuple, Value};
use synapse_engine_identity::{Hlc, KeyHash, RowId, TableId, TxnId};
use synapse_engine_replication::Rules;

use crate::batch::present;
use crate::{Added, Batch, Constrained, Error, Mapping, Row, Rows, Step, Table, Whole, rows_of, sum};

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

/// One of `count` parts into which rows fall by their hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slice {
    /// From 0.
    pub index: u32,
    /// At least 1.
    pub count: u32,
}

impl Slice {
    /// The slices of the rows that a change writes. A TRUNCATE has none, and concerns all.
    #[must_use]
    pub fn of(mapping: &Mapping, change: &Change<'_>, count: u32) -> [Option<Slice>; 2] {
        let rows = match mapping.table().has_key() {
            true => rows_of(mapping, change),
            false => keyless_rows(mapping, change).map(|row| Some(row?.0)),
        };
        rows.map(|row| Some(Slice::with(row?, count)))
    }

    const fn with(row: RowId, count: u32) -> Slice {
        let [a, b, c, d, ..] = row.key.0;
        let index = u32::from_le_bytes([a, b, c, d]) % count;
        Slice { index, count }
    }

    fn has(self, row: RowId) -> bool {
        Slice::with(row, self.count) == self
    }
}

/// What void commits did to the rows of one table that are in a slice.
#[derive(Debug)]
pub struct Touched {
    /// The table.
    pub table: Arc<Table>,
    /// Each with its key.
    pub rows: BTreeMap<RowId, (Whole, Without)>,
    /// The first void commit that wrote each of them.
    pub by: BTreeMap<RowId, Commit>,
    /// Without a key, by the hash of all values: how many such rows more there are than without the void commits.
    pub keyless: BTreeMap<RowId, (Whole, isize, Commit)>,
    /// The first void commit that wrote the table.
    first: Commit,
}

/// Takes this node's changes after the end of its term, in order. It needs those that write a row of its slice, each
/// TRUNCATE, and the first void change of each table. Others do no harm.
#[derive(Debug)]
pub struct Undo {
    slice: Slice,
    /// What it has found.
    pub tables: BTreeMap<TableId, Touched>,
}

/// The row that goes and the row that comes in a table without a key, each with the hash of its values.
fn keyless_rows<'a>(mapping: &Mapping, change: &Change<'a>) -> [Option<(RowId, Row<'a>)>; 2] {
    let (table, (old, new)) = (mapping.table().id, images(change));
    let hashed = |row: Row<'a>| {
        let key = KeyHash::of(row.iter().map(|value| match value {
            Value::Text(bytes) | Value::Binary(bytes) => *bytes,
            // No text has this byte.
            Value::Null | Value::Unchanged => b"\0",
        }));
        (RowId { table, key }, row)
    };
    let (went, came) = (
        old.map(|old| mapping.row(old.tuple())),
        new.map(|new| mapping.whole(old, new)),
    );
    [went.map(hashed), came.map(hashed)]
}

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
    /// Before the first change.
    #[must_use]
    pub const fn new(slice: Slice) -> Self {
        Undo {
            slice,
            tables: BTreeMap::new(),
        }
    }

    /// A change of a void commit. The first one of each row tells what the row was.
    pub fn void(&mut self, mapping: &Mapping, change: &Change<'_>, by: Commit) {
        let (slice, table, (old, new)) = (self.slice, mapping.table(), images(change));
        let touched = self.tables.entry(table.id).or_insert_with(|| Touched::new(table, by));
        let [Some(first), second] = rows_of(mapping, change) else {
            for (row, more) in keyless_rows(mapping, change).into_iter().zip([-1, 1]) {
                if let Some((id, row)) = row.filter(|(id, _)| slice.has(*id)) {
                    touched.keyless.entry(id).or_insert_with(|| (whole(&row), 0, by)).1 += more;
                }
            }
            return;
        };
        let mut was = |row, tuple, without| {
            if slice.has(row) {
                touched.by.entry(row).or_insert(by);
                let rows = touched.rows.entry(row);
                rows.or_insert_with(|| (whole(&mapping.key_row(tuple)), without));
            }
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
        let Some(touched) = self.tables.get_mut(&mapping.table().id) else {
            return Ok(());
        };
        if matches!(change, Change::Truncate { .. }) {
            *touched = Touched::new(&touched.table, touched.first);
        }
        let [Some(first), second] = rows_of(mapping, change) else {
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
            // It may have taken void values along that the stream leaves out. Of a row in another slice that is not known.
            let may_be_void = touched.rows.remove(&first).is_some() || !self.slice.has(first);
            if may_be_void && matches!(old, Old::Key(_)) && self.slice.has(moved) {
                let (key, by) = (whole(&mapping.key_row(new)), touched.by.get(&first).copied());
                touched.rows.insert(moved, (key, Without::Unknown));
                touched.by.insert(moved, by.unwrap_or(touched.first));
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
    fn new(table: &Arc<Table>, first: Commit) -> Self {
        Touched {
            table: Arc::clone(table),
            rows: BTreeMap::new(),
            by: BTreeMap::new(),
            keyless: BTreeMap::new(),
            first,
        }
    }

    /// The rows, about in the order of their key's index: shorter texts come first, as smaller numbers do. In the order of
    /// their hashes each would need other pages than the one before.
    fn by_key(&self) -> impl Iterator<Item = (&RowId, &(Whole, Without))> {
        let mut rows = Vec::from_iter(&self.rows);
        rows.sort_by_cached_key(|&(_, (key, _))| {
            let key = key.row();
            let texts = self.table.key.iter().map(|column| key[usize::from(column.0)].flat().1);
            Vec::from_iter(texts.map(|text| (text.len(), text)))
        });
        rows.into_iter()
    }

    /// Whether the rows that a peer has to give stay until then, and are updated. That is half the work. They must be in the
    /// way of no other row, and an UPDATE must be able to set all that they have.
    #[must_use]
    pub fn is_updated_in_place(&self) -> bool {
        let table = &self.table;
        table.constrained == Constrained::No && !table.columns.iter().any(|column| column.identity_always)
    }

    /// Deletes the other touched rows of a table with a key. No row of any slice is restored before all slices are cleared, so
    /// that no void value is in the way of a unique index.
    #[must_use]
    pub fn clear(&self) -> Batch<'_> {
        let in_place = self.is_updated_in_place();
        let going = self
            .by_key()
            .filter(|(_, (_, without))| !(in_place && matches!(without, Without::Unknown)));
        self.delete(going.map(|(id, (key, _))| (*id, key)))
    }

    /// Deletes the rows with these keys.
    pub fn delete<'a>(&self, keys: impl Iterator<Item = (RowId, &'a Whole)>) -> Batch<'a> {
        self.batch(Step::Delete, keys)
    }

    /// Gives these rows their values. Those that are missing drop out.
    pub fn update<'a>(&self, rows: impl Iterator<Item = (RowId, &'a Whole)>) -> Batch<'a> {
        self.batch(Step::Update, rows)
    }

    /// The rows to delete from a table without a key, equal ones several times.
    pub fn came(&self) -> impl Iterator<Item = &Whole> {
        let rows = self.keyless.values();
        rows.flat_map(|(row, more, _)| std::iter::repeat_n(row, more.max(&0).unsigned_abs()))
    }

    /// The rows to insert there.
    pub fn went(&self) -> impl Iterator<Item = &Whole> {
        let rows = self.keyless.values();
        rows.flat_map(|(row, more, _)| std::iter::repeat_n(row, more.min(&0).unsigned_abs()))
    }

    /// Inserts some of [`Self::went`].
    #[must_use]
    pub fn put_back<'a>(&self, went: &[&'a Whole]) -> Batch<'a> {
        let (mut batch, rows) = (Batch::default(), Vec::from_iter(went.iter().map(|row| row.row())));
        let alike = rows.chunk_by(|one, other| present(one) == present(other));
        batch.steps.extend(alike.map(|rows| Step::InsertKeyless {
            table: Arc::clone(&self.table),
            columns: present(&rows[0]),
            rows: rows.to_vec(),
        }));
        batch
    }

    /// Inserts the rows with a key that are known to exist without the void commits.
    #[must_use]
    pub fn restore(&self) -> Batch<'_> {
        self.insert(self.by_key().filter_map(|(id, (_, without))| match without {
            Without::Known(row) => Some((*id, row)),
            Without::Absent | Without::Unknown => None,
        }))
    }

    /// The keys of the rows that a peer has to give.
    pub fn unknown(&self) -> impl Iterator<Item = (RowId, &Whole)> {
        let is_unknown = |(_, (_, without)): &(&RowId, &(Whole, Without))| matches!(without, Without::Unknown);
        self.by_key().filter(is_unknown).map(|(id, (key, _))| (*id, key))
    }

    /// Inserts these rows.
    pub fn insert<'a>(&self, rows: impl Iterator<Item = (RowId, &'a Whole)>) -> Batch<'a> {
        self.batch(Step::Insert, rows)
    }

    fn batch<'a>(&self, step: fn(Rows<'a>) -> Step<'a>, rows: impl Iterator<Item = (RowId, &'a Whole)>) -> Batch<'a> {
        let (mut batch, mut by_columns) = (Batch::default(), BTreeMap::<_, Vec<_>>::new());
        for (id, row) in rows.map(|(id, row)| (id, row.row())) {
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
