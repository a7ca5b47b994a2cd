//! Runs the steps of a batch, in order, in as few round trips as possible.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use synapse_engine_identity::{ColumnId, KeyHash, RowId, TableId};
use synapse_engine_plan::{Batch, Row, Rows, Step, Table, complete_dropouts};
use tokio_postgres::Statement;

use crate::error::Result;
use crate::pipeline::Pipeline;
use crate::render::Op;
use crate::rows::{arrays, chunks, count, numbers};
use crate::sentinels::{Parsed, Sentinel};
use crate::statements::Wanted;
use crate::transaction::Transaction;
use crate::truncate::check_survivors;

/// The result of a batch's steps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Executed {
    /// Rows that were not written and must go through the exact path, each listed once. Such a row is absent, or its
    /// last writer was unknown to the verdicts, or an existing row prevented its insert.
    pub dropouts: Vec<RowId>,
    /// Rows written through guarded statements.
    pub rows_guarded: u64,
    /// Rows inserted.
    pub rows_inserted: u64,
    /// Updates of tables without a key that found no equal row, by table.
    pub update_missing: HashMap<TableId, u64>,
    /// Deletes of tables without a key that found no equal row, by table.
    pub delete_missing: HashMap<TableId, u64>,
}

/// A statement's answer.
enum Answer {
    /// BEGIN, the marker, or a change of role and search path was done.
    Begun,
    /// Which of these rows were written.
    Written(Vec<RowId>, Vec<bool>),
    /// Whether the row moved from one key to the other.
    Moved([RowId; 2], bool),
    /// How many of these rows were inserted.
    Inserted(Insert, u64),
    /// What a table's sentinel says.
    Parsed(Parsed),
}

/// A step's statement, and the sentinel that follows it.
type Prepared = (Option<Statement>, Option<Sentinel>);

/// The place of an insert's rows in the batch. It is needed to find out which rows are missing if some were not
/// inserted.
struct Insert {
    step: usize,
    chunk: std::ops::Range<usize>,
}

impl<'a> Transaction<'_> {
    /// Runs the batch's steps. `survivors` gives the keys of rows that a TRUNCATE leaves and that are not in the batch.
    pub async fn execute(&mut self, batch: &Batch<'a>, survivors: &HashMap<RowId, Row<'a>>) -> Result<Executed> {
        let mut executed = Executed::default();
        check_survivors(batch, survivors)?;
        self.check_open()?;
        let prepared = self.prepare(batch).await?;
        let mut pipeline = Pipeline::new();
        if !batch.steps.is_empty() {
            self.open(&mut pipeline, || Answer::Begun).await;
        }
        self.steps(&mut pipeline, batch, &prepared, survivors, &mut executed)
            .await?;
        self.leave();
        complete_dropouts(&mut executed.dropouts, batch.moves());
        Ok(executed)
    }

    /// Prepares the statement of each step that has one of its own. This comes before anything is sent: while there are
    /// answers that nobody has read, the connection does not deliver the answer to a later request.
    async fn prepare(&mut self, batch: &Batch<'a>) -> Result<Vec<Prepared>> {
        let wanted: Vec<_> = batch.steps.iter().map(statement_of).collect();
        let all: Vec<_> = wanted.iter().flatten().cloned().collect();
        // An earlier batch of this transaction may have left it the role of a table's owner.
        self.see_as_usual().await?;
        let client = Arc::clone(&self.session.client);
        self.session.statements.prepare_all(&client, &all).await?;
        let mut prepared = Vec::with_capacity(wanted.len());
        for (step, wanted) in batch.steps.iter().zip(&wanted) {
            let (mut statement, mut sentinel) = (None, None);
            if let Some(one) = wanted {
                statement = Some(self.statement(one.op, one.table, &one.columns).await?);
                if has_rows(step) && self.written.asked.insert(one.table.id) {
                    sentinel = self.session.statements.sentinels.of(&client, one.table).await?;
                }
            }
            prepared.push((statement, sentinel));
        }
        Ok(prepared)
    }

    async fn steps(
        &mut self,
        pipeline: &mut Pipeline<'a, Answer>,
        batch: &Batch<'a>,
        prepared: &[Prepared],
        survivors: &HashMap<RowId, Row<'a>>,
        executed: &mut Executed,
    ) -> Result<()> {
        for (at, (step, (prepared, sentinel))) in batch.steps.iter().zip(prepared).enumerate() {
            match (step, prepared) {
                (Step::Delete(rows) | Step::Update(rows), Some(statement)) => {
                    self.guarded(pipeline, statement, batch, rows).await?;
                }
                (Step::Insert(rows), Some(statement)) => {
                    self.insert(pipeline, statement, at, (&rows.table, &rows.columns), &rows.rows)
                        .await?;
                }
                (Step::InsertKeyless { table, columns, rows }, Some(statement)) => {
                    let rows: Vec<_> = rows.iter().map(|row| (nameless(table), row.clone())).collect();
                    self.insert(pipeline, statement, at, (table, columns), &rows).await?;
                }
                (Step::Move { table, from, to }, Some(statement)) => {
                    self.step_move(pipeline, statement, table, from, to).await?;
                }
                // No statement: the row goes to the exact path.
                (Step::Move { from, to, .. }, None) => executed.dropouts.extend([from.0, to.0]),
                (Step::Keyless { table, step }, _) => {
                    self.flush_deferred(pipeline, batch, executed).await?;
                    self.keyless(table, step, executed).await?;
                }
                (Step::Truncate { tables, .. }, _) => {
                    self.flush_deferred(pipeline, batch, executed).await?;
                    self.truncate(batch, tables, survivors).await?;
                }
                (Step::Delete(_) | Step::Update(_) | Step::Insert(_) | Step::InsertKeyless { .. }, None) => {
                    unreachable!("a statement is prepared for each of these steps")
                }
            }
            if let Some(sentinel) = sentinel.clone() {
                let asked = sentinel.ask(Arc::clone(&self.session.client));
                pipeline.send(async { asked.await.map(Answer::Parsed) }).await;
            }
        }
        self.flush_deferred(pipeline, batch, executed).await
    }

    async fn guarded(
        &mut self,
        pipeline: &mut Pipeline<'a, Answer>,
        statement: &Statement,
        batch: &Batch<'a>,
        rows: &Rows<'a>,
    ) -> Result<()> {
        self.own_next(pipeline, &rows.table, || Answer::Begun).await;
        for chunk in chunks(&rows.rows) {
            let part = &rows.rows[chunk];
            let ids: Vec<RowId> = part.iter().map(|(id, _)| *id).collect();
            let mut values = arrays(&rows.table, &rows.columns, part)?;
            if !rows.counters.is_empty() {
                let found: Vec<_> = ids.iter().map(|id| (*id, batch.found(*id))).collect();
                values.extend(arrays(&rows.table, &rows.counters, &found)?);
            }
            let (client, guard) = (Arc::clone(&self.session.client), self.guard.clone());
            let statement = statement.clone();
            pipeline
                .send(async move {
                    let count = ids.len();
                    let written = numbers(client, statement, values, Some(guard), count, "write rows").await?;
                    Ok(Answer::Written(ids, written))
                })
                .await;
        }
        Ok(())
    }

    async fn insert(
        &mut self,
        pipeline: &mut Pipeline<'a, Answer>,
        statement: &Statement,
        step: usize,
        (table, columns): (&Arc<Table>, &[ColumnId]),
        rows: &[(RowId, Row<'a>)],
    ) -> Result<()> {
        self.own_next(pipeline, table, || Answer::Begun).await;
        for chunk in chunks(rows) {
            let arrays = arrays(table, columns, &rows[chunk.clone()])?;
            let (client, statement) = (Arc::clone(&self.session.client), statement.clone());
            let insert = Insert { step, chunk };
            pipeline
                .send(async move {
                    let inserted = count(client, statement, arrays, "insert rows").await?;
                    Ok(Answer::Inserted(insert, inserted))
                })
                .await;
        }
        Ok(())
    }

    async fn step_move(
        &mut self,
        pipeline: &mut Pipeline<'a, Answer>,
        statement: &Statement,
        table: &Arc<Table>,
        (from, old): &(RowId, Row<'a>),
        (to, new): &(RowId, Row<'a>),
    ) -> Result<()> {
        self.own_next(pipeline, table, || Answer::Begun).await;
        let mut parameters = arrays(table, &table.key, &[(*from, old.clone())])?;
        parameters.extend(arrays(table, &carried(new), &[(*to, new.clone())])?);
        let (client, guard) = (Arc::clone(&self.session.client), self.guard.clone());
        let (ids, statement) = ([*from, *to], statement.clone());
        pipeline
            .send(async move {
                let written = numbers(client, statement, parameters, Some(guard), 1, "move a row").await?;
                Ok(Answer::Moved(ids, written == [true]))
            })
            .await;
        Ok(())
    }

    /// Reads all answers. If an insert wrote fewer rows than it was given, asks the server which ones are missing.
    async fn flush_deferred(
        &mut self,
        pipeline: &mut Pipeline<'a, Answer>,
        batch: &Batch<'a>,
        executed: &mut Executed,
    ) -> Result<()> {
        let mut short = Vec::new();
        while let Some(answer) = pipeline.next().await {
            match answer? {
                Answer::Written(ids, written) => {
                    let out = ids.iter().zip(&written).filter(|(_, written)| !**written);
                    executed.dropouts.extend(out.map(|(id, _)| *id));
                    executed.rows_guarded += written.iter().map(|w| u64::from(*w)).sum::<u64>();
                }
                Answer::Begun => {}
                Answer::Parsed(parsed) => self.written.parsed.push(parsed),
                Answer::Moved(_, true) => executed.rows_guarded += 1,
                Answer::Moved(ids, false) => executed.dropouts.extend(ids),
                Answer::Inserted(insert, inserted) => {
                    executed.rows_inserted += inserted;
                    if inserted < insert.chunk.len() as u64 {
                        short.push(insert);
                    }
                }
            }
        }
        for Insert { step, chunk } in short {
            if let Some(Step::Insert(rows)) = batch.steps.get(step) {
                let missing = self.unwritten(&rows.table, &rows.rows[chunk]).await?;
                executed.dropouts.extend(missing);
            }
        }
        Ok(())
    }

    /// Which of these rows this transaction has not written.
    pub(crate) async fn unwritten(&mut self, table: &Arc<Table>, rows: &[(RowId, Row<'a>)]) -> Result<Vec<RowId>> {
        let statement = self.statement(Op::Unwritten, table, &table.key).await?;
        let arrays = arrays(table, &table.key, rows)?;
        self.own(table).await?;
        let client = Arc::clone(&self.session.client);
        let open = numbers(client, statement, arrays, None, rows.len(), "look for rows").await?;
        let missing = rows.iter().zip(open).filter(|(_, open)| *open);
        Ok(missing.map(|((id, _), _)| *id).collect())
    }
}

/// What a step's statement is made of; `None` where it has none of its own.
fn statement_of<'s>(step: &'s Step<'_>) -> Option<Wanted<'s>> {
    let (op, table, columns) = match step {
        Step::Delete(rows) => (Op::Delete, &rows.table, Cow::Borrowed(&rows.columns[..])),
        Step::Update(rows) => {
            let found = rows.counters.len();
            let columns = [&rows.columns[..], &rows.counters].concat();
            (Op::Update { found }, &rows.table, Cow::Owned(columns))
        }
        Step::Insert(rows) => (Op::Insert, &rows.table, Cow::Borrowed(&rows.columns[..])),
        Step::InsertKeyless { table, columns, .. } => (Op::InsertKeyless, table, Cow::Borrowed(&columns[..])),
        Step::Move {
            table, to: (_, new), ..
        } if can_move(table) => (Op::Move, table, Cow::Owned(carried(new))),
        Step::Move { .. } | Step::Keyless { .. } | Step::Truncate { .. } => return None,
    };
    Some(Wanted { op, table, columns })
}

/// A step without rows sends nothing, and so takes no lock.
fn has_rows(step: &Step<'_>) -> bool {
    match step {
        Step::Delete(rows) | Step::Update(rows) | Step::Insert(rows) => !rows.rows.is_empty(),
        Step::InsertKeyless { rows, .. } => !rows.is_empty(),
        Step::Move { .. } | Step::Keyless { .. } | Step::Truncate { .. } => true,
    }
}

/// An identity column that is GENERATED ALWAYS cannot be set by UPDATE: a key change of a row with one goes to the exact
/// path, which deletes and inserts.
fn can_move(table: &Table) -> bool {
    !table.columns.iter().any(|column| column.identity_always)
}

/// The row id for tables without a key. Nothing reads it.
pub(crate) const fn nameless(table: &Table) -> RowId {
    RowId {
        table: table.id,
        key: KeyHash([0; 16]),
    }
}

/// The columns that have a value.
pub(crate) fn carried(row: &Row<'_>) -> Vec<ColumnId> {
    (0..=u16::MAX)
        .map(ColumnId)
        .zip(row)
        .filter(|(_, value)| **value != synapse_engine_change::Value::Unchanged)
        .map(|(id, _)| id)
        .collect()
}
