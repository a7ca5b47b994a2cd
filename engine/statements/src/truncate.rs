//! Applies TRUNCATE: by a TRUNCATE statement if no row survives it, else by DELETE.

use std::collections::HashMap;
use std::sync::Arc;

use postgres_types::Type;
use synapse_engine_identity::RowId;
use synapse_engine_plan::{Batch, MissingValues, Row, Step, Table, TruncateTable};

use crate::array::typed;
use crate::error::{Error, Result};
use crate::render;
use crate::rows::arrays;
use crate::transaction::Transaction;

/// The stream names only partitions, and TRUNCATE insists on a partitioned table that has a foreign key to one of its tables.
const REFERRED_BY_PARTITIONED: &str = "SELECT FROM pg_partitioned_table p JOIN pg_constraint k ON k.conrelid = p.partrelid \
    JOIN pg_class c ON c.oid = k.confrelid JOIN pg_namespace n ON n.oid = c.relnamespace \
    WHERE (n.nspname::text, c.relname::text) IN (SELECT * FROM unnest($1::text[], $2::text[])) LIMIT 1";

impl<'a> Transaction<'_> {
    /// Empties the tables except for the survivors. If a single row survives, all of the tables are emptied by DELETE.
    /// Foreign keys between them do not prevent that in apply sessions. No sequence is restarted either way.
    pub(crate) async fn truncate(
        &mut self,
        batch: &Batch<'a>,
        tables: &[TruncateTable],
        survivors: &HashMap<RowId, Row<'a>>,
    ) -> Result<()> {
        let client = Arc::clone(&self.session.client);
        let doing = Error::doing("truncate tables");
        self.see_as_usual().await?;
        let (schemas, names): (Vec<_>, Vec<_>) = tables.iter().map(|t| (&t.table.schema, &t.table.name)).unzip();
        let referred = client
            .query(REFERRED_BY_PARTITIONED, &[&schemas, &names])
            .await
            .map_err(doing)?;
        if referred.is_empty() && tables.iter().all(|table| table.survivors.is_empty()) {
            let tables = tables.iter().map(|t| &*t.table);
            let sql = match self.session.may_act {
                true => render::truncate_by_function(tables),
                false => render::truncate(tables),
            };
            return client.batch_execute(&sql).await.map_err(doing);
        }
        // The survivors are hashed, and each table is scanned once.
        client
            .batch_execute("SET LOCAL enable_hashjoin = on; SET LOCAL enable_seqscan = on")
            .await
            .map_err(doing)?;
        for TruncateTable {
            table, survivors: rows, ..
        } in tables
        {
            self.written.add(table);
            let keys = keys(batch, table, rows, survivors)?;
            let shape = self.session.statements.shape(&client, table).await?;
            self.own(table).await?;
            let arrays = arrays(table, &table.key, &keys)?;
            let parameters = typed(&arrays, Type::TEXT_ARRAY);
            let sql = render::delete_others(table, &shape);
            client.execute_typed(&sql, &parameters).await.map_err(doing)?;
        }
        client
            .batch_execute("SET LOCAL enable_hashjoin = off; SET LOCAL enable_seqscan = off")
            .await
            .map_err(doing)
    }
}

/// Checks that the keys of all survivors are known, before anything is sent.
pub(crate) fn check_survivors<'a>(batch: &Batch<'a>, survivors: &HashMap<RowId, Row<'a>>) -> Result<()> {
    for step in &batch.steps {
        if let Step::Truncate { tables, .. } = step {
            for table in tables {
                keys(batch, &table.table, &table.survivors, survivors)?;
            }
        }
    }
    Ok(())
}

/// The keys of these rows, from the batch or as given.
fn keys<'a>(
    batch: &Batch<'a>,
    table: &Table,
    rows: &[RowId],
    survivors: &HashMap<RowId, Row<'a>>,
) -> Result<Vec<(RowId, Row<'a>)>> {
    let (mut keys, mut missing) = (Vec::with_capacity(rows.len()), Vec::new());
    for row in rows {
        let known = survivors
            .get(row)
            .or_else(|| batch.rows.get(row).map(|(_, values)| values));
        match known {
            Some(values) => keys.push((*row, values.clone())),
            None => missing.push(MissingValues {
                row: *row,
                authors: Vec::new(),
                unknown: table.key.clone(),
            }),
        }
    }
    match missing.is_empty() {
        true => Ok(keys),
        false => Err(Error::MissingValues { rows: missing }),
    }
}
