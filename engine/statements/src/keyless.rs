//! Changes of tables without a key.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use postgres_types::Type;
use synapse_engine_identity::ColumnId;
use synapse_engine_plan::{KeylessStep, Row, Table};
use synapse_wal_types::Xid;

use crate::array::{Text, typed};
use crate::error::{Error, Result};
use crate::execute::{Executed, carried, nameless};
use crate::late;
use crate::render;
use crate::rows::{arrays, bytes_of};
use crate::transaction::Transaction;

impl Transaction<'_> {
    /// Changes exactly one row that is equal to the old image, or counts it as missing.
    pub(crate) async fn keyless(
        &mut self,
        table: &Arc<Table>,
        step: &KeylessStep<'_>,
        executed: &mut Executed,
    ) -> Result<()> {
        self.written.add(table);
        self.session.written.fetch_add(1, Ordering::Relaxed);
        let (sql, values) = match step {
            KeylessStep::Delete { old } => {
                let columns = carried(old);
                (render::keyless_delete(table, &columns), texts(table, &columns, old)?)
            }
            KeylessStep::Update { old, new } => {
                let (before, mut after) = (carried(old), carried(new));
                let is_renumbered = |id: &ColumnId| {
                    let at = usize::from(id.0);
                    table.at(*id).identity_always && old[at] != new[at]
                };
                let is_renumbered = after.iter().any(is_renumbered);
                after.retain(|id| is_renumbered || !table.at(*id).identity_always);
                if after.is_empty() {
                    return Ok(());
                }
                let mut values = texts(table, &before, old)?;
                values.extend(texts(table, &after, new)?);
                let update = if is_renumbered {
                    render::keyless_replace
                } else {
                    render::keyless_update
                };
                (update(table, &before, &after), values)
            }
        };
        self.own(table).await?;
        if self.change_one(&sql, &values).await? {
            return Ok(());
        }
        // The snapshot of the first statement can miss a row in two cases. If another session has just changed the row,
        // the lock is on its new version, which the snapshot does not show yet. If a transaction inserted the row, its
        // commit may have been read and sent before it is visible. A second statement sees the row in both cases.
        let now = late::in_progress(&self.session.client).await?;
        let late: Vec<Xid> = now.iter().filter(|t| t.committed).map(|t| t.xid).collect();
        let is_all_visible = late::await_visible(&self.session.client, &late).await?;
        if self.change_one(&sql, &values).await? {
            return Ok(());
        }
        if !is_all_visible {
            return Err(Error::NotVisible);
        }
        let missing = match step {
            KeylessStep::Delete { .. } => &mut executed.delete_missing,
            KeylessStep::Update { .. } => &mut executed.update_missing,
        };
        *missing.entry(table.id).or_default() += 1;
        Ok(())
    }

    /// Deletes one equal row for each of these, as far as there is one. The table must be locked, and is read once.
    ///
    /// # Errors
    /// What the server says.
    pub async fn delete_equal(&mut self, table: &Arc<Table>, rows: &[Row<'_>]) -> Result<()> {
        self.written.add(table);
        let rows = Vec::from_iter(rows.iter().map(|row| (nameless(table), row.clone())));
        for rows in rows.chunk_by(|(_, one), (_, other)| carried(one) == carried(other)) {
            let (client, columns) = (self.enter().await?, carried(&rows[0].1));
            let (sql, arrays) = (
                render::delete_equal(table, &columns, "true"),
                arrays(table, &columns, rows)?,
            );
            self.own(table).await?;
            let deleted = client.execute_typed(&sql, &typed(&arrays, Type::TEXT_ARRAY)).await;
            deleted.map_err(Error::doing("delete rows of a table without a key"))?;
            self.leave();
        }
        Ok(())
    }

    async fn change_one(&self, sql: &str, values: &[Text<'_>]) -> Result<bool> {
        let parameters = typed(values, Type::TEXT);
        let changed = self.session.client.execute_typed(sql, &parameters).await;
        Ok(changed.map_err(Error::doing("change a row of a table without a key"))? > 0)
    }
}

fn texts<'a>(table: &Table, columns: &[ColumnId], row: &Row<'a>) -> Result<Vec<Text<'a>>> {
    columns.iter().map(|id| bytes_of(table, *id, row).map(Text)).collect()
}
