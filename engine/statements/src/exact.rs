//! The exact path: locks rows, then writes what was decided for them.

use std::sync::Arc;

use synapse_engine_change::Value;
use synapse_engine_identity::{ColumnId, RowId};
use synapse_engine_plan::{Batch, Exact, Row, RowTarget, Scope, Table, Values};
use tokio_postgres::Statement;

use crate::error::{Error, Result};
use crate::execute::carried;
use crate::late;
use crate::pipeline::Pipeline;
use crate::render::Op;
use crate::rows::{arrays, chunks, count, numbers};
use crate::transaction::Transaction;

/// Rows that [`Transaction::write`] could not write as decided.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// Rows that have changed since they were locked: they were absent then, and exist now.
    pub again: Vec<RowId>,
    /// Rows that were to be deleted, and were absent.
    pub absent: Vec<RowId>,
}

/// Rows of one table that the same statement writes.
pub(crate) struct Group<'a> {
    pub(crate) op: Op,
    pub(crate) table: Arc<Table>,
    pub(crate) columns: Vec<ColumnId>,
    pub(crate) rows: Vec<(RowId, Row<'a>)>,
}

/// Rows grouped by operation. Deletes come first, so that unique values are free. Inserts come last.
#[derive(Default)]
struct Groups<'a>(Vec<Group<'a>>);

impl<'a> Groups<'a> {
    fn put(&mut self, op: Op, table: &Arc<Table>, columns: Vec<ColumnId>, row: RowId, values: Row<'a>) {
        let found = self
            .0
            .iter_mut()
            .find(|g| g.op == op && g.table.id == table.id && g.columns == columns);
        match found {
            Some(group) => group.rows.push((row, values)),
            None => self.0.push(Group {
                op,
                table: Arc::clone(table),
                columns,
                rows: vec![(row, values)],
            }),
        }
    }

    fn in_order(mut self) -> Vec<Group<'a>> {
        self.0.sort_by_key(|group| match group.op {
            Op::DeleteLocked => 0,
            Op::UpdateLocked | Op::UpdateLockedKeepKey => 1,
            Op::Delete
            | Op::Update { .. }
            | Op::Move
            | Op::Insert
            | Op::InsertByKey
            | Op::InsertKeyless
            | Op::Lock
            | Op::LogConflicts
            | Op::Read
            | Op::Unwritten => 2,
        });
        self.0
    }
}

impl<'a> Transaction<'_> {
    /// Locks the rows that exist, in the order given, with statements that do nothing else. Remembers which rows exist,
    /// and returns them.
    pub async fn lock(&mut self, batch: &Batch<'a>, rows: &[RowId]) -> Result<Vec<RowId>> {
        let mut groups = Vec::<Group<'a>>::new();
        for row in rows {
            let (table, values) = batch.rows.get(row).ok_or(Error::UnknownRow { row: *row })?;
            match groups.last_mut() {
                Some(group) if group.table.id == table.id => group.rows.push((*row, values.clone())),
                Some(_) | None => groups.push(Group {
                    op: Op::Lock,
                    table: Arc::clone(table),
                    columns: table.key.clone(),
                    rows: vec![(*row, values.clone())],
                }),
            }
        }
        self.enter().await?;
        // A large transaction locks piece by piece. Only rows that were locked last are written.
        self.locked.clear();
        // Statements are prepared before anything is sent: see `Transaction::prepare`.
        let mut prepared = Vec::with_capacity(groups.len());
        for group in &groups {
            prepared.push(self.statement(group.op, &group.table, &group.columns).await?);
        }
        let mut before = Pipeline::new();
        if self.in_progress.is_none() {
            let client = Arc::clone(&self.session.client);
            let statement = self.session.statements.in_progress(&client).await?;
            before.send(late::ask(client, statement)).await;
        }
        let mut pipeline = Pipeline::new();
        for (group, statement) in groups.iter().zip(&prepared) {
            self.send_numbers(&mut pipeline, statement, group, "lock rows").await?;
        }
        if let Some(in_progress) = before.next().await {
            self.in_progress = Some(in_progress?);
        }
        let mut found = Vec::new();
        while let Some(answer) = pipeline.next().await {
            for (row, there) in answer? {
                self.locked.insert(row, there);
                if there {
                    found.push(row);
                }
            }
        }
        self.leave();
        Ok(found)
    }

    /// Writes what was decided for locked rows. Rows that were never locked count as absent.
    ///
    /// When values are missing, nothing is sent, and [`Error::MissingValues`] names all of them.
    pub async fn write(&mut self, exacts: &[Exact<'a>], values: &Values<'a>, scope: Scope) -> Result<Written> {
        let mut groups = Groups::default();
        let (mut missing, mut absent) = (Vec::new(), Vec::new());
        for exact in exacts {
            let there = self.is_there(exact.row);
            if exact.write.needs_row() && !there {
                absent.push(exact.row);
            }
            // A row that was absent when it was locked is not deleted. If it has appeared since, the verdict did not
            // know it, and the re-check at the marker finds it.
            match RowTarget::of(exact, there, values, scope) {
                Ok(RowTarget::Gone) if there => {
                    let (table, values) = (&exact.table, exact.values.clone());
                    groups.put(Op::DeleteLocked, table, table.key.clone(), exact.row, values);
                }
                Ok(RowTarget::AsItIs | RowTarget::Gone) => {}
                Ok(RowTarget::Alive(row)) => put_live(exact, there, row, &mut groups),
                Err(values) => missing.push(values),
            }
        }
        if !missing.is_empty() {
            return Err(Error::MissingValues { rows: missing });
        }
        self.enter().await?;
        let mut again = Vec::new();
        for group in groups.in_order() {
            match group.op {
                Op::DeleteLocked => {
                    self.count_chunks(&group, "delete locked rows").await?;
                }
                Op::UpdateLocked | Op::UpdateLockedKeepKey => {
                    let mut pipeline = Pipeline::new();
                    let statement = self.statement(group.op, &group.table, &group.columns).await?;
                    self.send_numbers(&mut pipeline, &statement, &group, "update locked rows")
                        .await?;
                    while let Some(answer) = pipeline.next().await {
                        again.extend(answer?.into_iter().filter(|(_, done)| !done).map(|(row, _)| row));
                    }
                }
                Op::InsertByKey
                | Op::Insert
                | Op::InsertKeyless
                | Op::Delete
                | Op::Update { .. }
                | Op::Move
                | Op::Lock
                | Op::LogConflicts
                | Op::Read
                | Op::Unwritten => {
                    if self.count_chunks(&group, "insert rows").await? < group.rows.len() as u64 {
                        again.extend(self.unwritten(&group.table, &group.rows).await?);
                    }
                }
            }
        }
        self.leave();
        Ok(Written { again, absent })
    }

    async fn send_numbers(
        &mut self,
        pipeline: &mut Pipeline<'a, Vec<(RowId, bool)>>,
        statement: &Statement,
        group: &Group<'a>,
        action: &'static str,
    ) -> Result<()> {
        self.own_next(pipeline, &group.table, Vec::new).await;
        for chunk in chunks(&group.rows) {
            let part = &group.rows[chunk];
            let arrays = arrays(&group.table, &group.columns, part)?;
            let ids: Vec<RowId> = part.iter().map(|(id, _)| *id).collect();
            let (client, statement) = (Arc::clone(&self.session.client), statement.clone());
            pipeline
                .send(async move {
                    let done = numbers(client, statement, arrays, None, ids.len(), action).await?;
                    Ok(ids.into_iter().zip(done).collect())
                })
                .await;
        }
        Ok(())
    }

    /// Runs a group's statement, and returns how many rows it affected.
    pub(crate) async fn count_chunks(&mut self, group: &Group<'a>, action: &'static str) -> Result<u64> {
        let statement = self.statement(group.op, &group.table, &group.columns).await?;
        self.own(&group.table).await?;
        let mut written = 0;
        for chunk in chunks(&group.rows) {
            let arrays = arrays(&group.table, &group.columns, &group.rows[chunk])?;
            written += count(Arc::clone(&self.session.client), statement.clone(), arrays, action).await?;
        }
        Ok(written)
    }
}

fn put_live<'a>(exact: &Exact<'a>, there: bool, mut row: Row<'a>, groups: &mut Groups<'a>) {
    let table = &exact.table;
    let nothing_to_set = row.iter().all(|value| *value == Value::Unchanged);
    if there && nothing_to_set {
        return;
    }
    let key_given = table.key.iter().all(|id| row[usize::from(id.0)] != Value::Unchanged);
    for at in table.key.iter().map(|id| usize::from(id.0)) {
        if row[at] == Value::Unchanged {
            row[at] = exact.values[at];
        }
    }
    let op = match (there, key_given) {
        (true, true) => Op::UpdateLocked,
        (true, false) => Op::UpdateLockedKeepKey,
        (false, _) => Op::InsertByKey,
    };
    groups.put(op, table, carried(&row), exact.row, row);
}
