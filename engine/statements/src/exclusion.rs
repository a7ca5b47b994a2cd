//! Rows that exclude each other are written together: all of them, or none.

use std::collections::HashMap;
use std::sync::Arc;

use synapse_engine_identity::{ColumnId, RowId};
use synapse_engine_plan::{ExclusionOutcome, Row, Table};

use crate::Whole;
use crate::blockers::Blocker;
use crate::constraints::Constraints;
use crate::displaced::Displaced;
use crate::error::{Error, Result};
use crate::exact::Group;
use crate::execute::carried;
use crate::render::Op;
use crate::texts::texts_of;
use crate::transaction::Transaction;

/// Rows grouped by the columns that are written.
type Alike<'a> = Vec<(Vec<ColumnId>, Vec<(RowId, Row<'a>)>)>;

/// The writes to locked rows, in this order.
#[derive(Debug, Default)]
struct Writes<'a> {
    gone: Vec<(RowId, Row<'a>)>,
    /// By the columns that change.
    updated: Alike<'a>,
    /// By the columns that are given.
    inserted: Alike<'a>,
}

impl<'a> Transaction<'_> {
    /// Writes locked rows of a table, and updates its displaced rows and their blockers. `keys` must have the key of
    /// every row that is deleted, displaced or a blocker. Returns whether everything could be written. If not, an
    /// unknown row is in the way, and nothing is written.
    ///
    /// # Errors
    /// What the server says.
    pub async fn write_exclusions(
        &mut self,
        table: &Arc<Table>,
        outcome: &'a ExclusionOutcome<Whole>,
        keys: &HashMap<RowId, (Arc<Table>, Row<'a>)>,
    ) -> Result<bool> {
        let constraints = self.constraints(table).await?;
        let writes = Writes::of(table, &constraints, outcome, keys)?;
        self.say("SAVEPOINT settle").await?;
        if !self.write_all(table, writes).await? {
            self.say("ROLLBACK TO SAVEPOINT settle; RELEASE SAVEPOINT settle")
                .await?;
            return Ok(false);
        }
        let back: Vec<_> = outcome.back.iter().map(|row| row.key).collect();
        if !back.is_empty() {
            self.remove_displaced(table, &back).await?;
        }
        let key = |row: &RowId| {
            let (_, values) = keys.get(row).ok_or(Error::UnknownRow { row: *row })?;
            Ok(texts_of(values, &table.key))
        };
        let displaced = outcome.displaced.iter().map(|loser| {
            let image = loser.image.values();
            Ok(Displaced {
                row: loser.row.key,
                key: key(&loser.row)?,
                image: image.map(|(id, text)| (id, text.map(<[u8]>::to_vec))).collect(),
                origin: loser.last.origin,
                hlc: loser.last.hlc,
                blockers: loser.blockers.iter().map(&key).collect::<Result<_>>()?,
            })
        });
        let displaced = displaced.collect::<Result<Vec<_>>>()?;
        if !displaced.is_empty() {
            self.put_displaced(table, &displaced).await?;
        }
        let unblocked: Vec<_> = outcome
            .unblocked
            .iter()
            .map(|(row, blocker)| (row.key, blocker.key))
            .collect();
        if !unblocked.is_empty() {
            self.remove_rivals(table, &unblocked).await?;
        }
        let blocked = outcome.blocked.iter().map(|(row, blocker, last)| {
            Ok(Blocker {
                row: row.key,
                blocker: blocker.key,
                row_key: key(row)?,
                blocker_key: key(blocker)?,
                origin: last.origin,
                hlc: last.hlc,
            })
        });
        let blocked = blocked.collect::<Result<Vec<_>>>()?;
        if !blocked.is_empty() {
            self.put_rivals(table, &blocked).await?;
        }
        self.say("RELEASE SAVEPOINT settle").await?;
        Ok(true)
    }

    async fn write_all(&mut self, table: &Arc<Table>, writes: Writes<'a>) -> Result<bool> {
        let group = |op, columns, rows| Group {
            op,
            table: Arc::clone(table),
            columns,
            rows,
        };
        self.enter().await?;
        if !writes.gone.is_empty() {
            let gone = group(Op::DeleteLocked, table.key.clone(), writes.gone);
            self.count_chunks(&gone, "delete locked rows").await?;
        }
        let mut all = true;
        for (columns, rows) in writes.updated {
            let columns = table.key.iter().copied().chain(columns).collect();
            let updated = group(Op::UpdateLockedKeepKey, columns, rows);
            all &= self.count_chunks(&updated, "update locked rows").await? == updated.rows.len() as u64;
        }
        for (columns, rows) in writes.inserted {
            let inserted = group(Op::Insert, columns, rows);
            all &= self.count_chunks(&inserted, "insert rows").await? == inserted.rows.len() as u64;
        }
        self.leave();
        Ok(all)
    }

    async fn say(&mut self, sql: &'static str) -> Result<()> {
        self.run_batch("write rows that exclude each other", sql).await
    }
}

impl<'a> Writes<'a> {
    fn of(
        table: &Table,
        constraints: &Constraints,
        outcome: &'a ExclusionOutcome<Whole>,
        keys: &HashMap<RowId, (Arc<Table>, Row<'a>)>,
    ) -> Result<Self> {
        let mut writes = Writes::default();
        let key = |row: &RowId| {
            let (_, values) = keys.get(row).ok_or(Error::UnknownRow { row: *row })?;
            Ok((*row, values.clone()))
        };
        writes.gone = outcome.gone.iter().map(key).collect::<Result<_>>()?;
        for (row, is, image) in &outcome.updated {
            let columns = is.differs(image);
            // An UPDATE could meet a row that is not there yet, and fail; what is not there at all cannot be set.
            let matters =
                |id: &ColumnId| table.at(*id).identity_always || table.key.contains(id) || constraints.matters(*id);
            match columns.iter().any(matters) {
                true => {
                    writes.gone.push(key(row)?);
                    put(&mut writes.inserted, carried(&image.row()), (*row, image.row()));
                }
                false => put(&mut writes.updated, columns, (*row, image.row())),
            }
        }
        for (row, image) in &outcome.inserted {
            put(&mut writes.inserted, carried(&image.row()), (*row, image.row()));
        }
        Ok(writes)
    }
}

fn put<'a>(groups: &mut Alike<'a>, columns: Vec<ColumnId>, row: (RowId, Row<'a>)) {
    match groups.iter_mut().find(|(known, _)| *known == columns) {
        Some((_, rows)) => rows.push(row),
        None => groups.push((columns, vec![row])),
    }
}
