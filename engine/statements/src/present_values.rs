//! Reads locked rows, and calls conflict functions.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::TryStreamExt;
use postgres_protocol::escape::escape_identifier;
use postgres_types::Type;
use synapse_engine_identity::{ColumnId, RowId};
use synapse_engine_plan::{Batch, Image, Table};

use crate::array::{Typed, bound, typed};
use crate::error::{Error, Result};
use crate::name::{cast_type, commas, relation};
use crate::render::{self, Op};
use crate::rows::{arrays, place};
use crate::texts::{Texts, read_texts};
use crate::transaction::Transaction;

impl<'a> Transaction<'_> {
    /// Whether `row` was there when it was locked last.
    #[must_use]
    pub fn is_there(&self, row: RowId) -> bool {
        self.locked.get(&row).copied().unwrap_or(false)
    }

    /// The text of `columns` in rows of one table that are locked; rows that are not there are left out.
    ///
    /// # Errors
    /// What the server says, or a row that the batch does not know.
    pub async fn present_values(
        &mut self,
        batch: &Batch<'a>,
        table: &Arc<Table>,
        columns: &[ColumnId],
        rows: &[RowId],
    ) -> Result<HashMap<RowId, Texts>> {
        let known = rows.iter().map(|row| {
            let (_, values) = batch.rows.get(row).ok_or(Error::UnknownRow { row: *row })?;
            Ok((*row, values.clone()))
        });
        let known = known.collect::<Result<Vec<_>>>()?;
        let keyed: Vec<ColumnId> = table.key.iter().chain(columns).copied().collect();
        let client = self.enter().await?;
        let statement = self.statement(Op::Read, table, &keyed).await?;
        self.own(table).await?;
        let arrays = arrays(table, &table.key, &known)?;
        let parameters = bound(&arrays);
        let doing = Error::doing("read locked rows");
        let answer = client.query_raw(&statement, parameters).await.map_err(doing)?;
        let mut answer = std::pin::pin!(answer);
        let mut found = HashMap::new();
        while let Some(row) = answer.try_next().await.map_err(doing)? {
            let id = rows[place(row.try_get(0).map_err(doing)?, rows.len())];
            found.insert(id, read_texts(&row, 1..1 + columns.len()).map_err(doing)?);
        }
        self.leave();
        Ok(found)
    }

    /// Calls `function` for images of a row, pair by pair in the order given: each result is paired with the next
    /// image. Returns the text of `columns` of the last result.
    ///
    /// # Errors
    /// What the server or the function says; [`Error::NoRow`] when the function gives none.
    pub async fn fold(
        &mut self,
        table: &Table,
        function: &str,
        images: &[Image],
        columns: &[ColumnId],
    ) -> Result<Texts> {
        let mut texts: Vec<Option<String>> = Vec::new();
        let mut parameter = |text: Option<String>| {
            texts.push(text);
            format!("${}::pg_catalog.text", texts.len())
        };
        let mut made: Option<(String, String)> = None;
        for image in images {
            let values = image.values.iter().map(|(id, value)| {
                let column = table.at(*id);
                let text = value.as_ref().map(|text| String::from_utf8_lossy(text).into_owned());
                let (cast, name) = (cast_type(&column.type_sql), escape_identifier(&column.name));
                format!("{}::{cast} AS {name}", parameter(text))
            });
            let row = format!("(SELECT pg_catalog.to_jsonb(r) FROM (SELECT {}) AS r)", commas(values));
            let stamp = format!(
                "pg_catalog.jsonb_build_object('node', {}, 'lsn', {}, 'time', \
                 '2000-01-01 00:00:00+00'::pg_catalog.timestamptz + {}::pg_catalog.int8 * '1 microsecond'::pg_catalog.interval, \
                 'transaction', {})",
                parameter(Some(image.txn.origin.node.to_string())),
                parameter(Some(image.txn.lsn.to_string())),
                parameter(Some(image.hlc.to_string())),
                parameter(Some(image.txn.to_string())),
            );
            made = Some(match made {
                None => (row, stamp),
                Some((before, of)) => (format!("{function}({before}, {row}, {of}, {stamp})"), stamp),
            });
        }
        let Some((made, _)) = made else { return Ok(Vec::new()) };
        let wanted = |c: &ColumnId| format!("r.{}::pg_catalog.text", escape_identifier(&table.at(*c).name));
        let sql = format!(
            "SELECT m.made IS NULL, {} FROM (SELECT {made} AS made) AS m, \
             LATERAL pg_catalog.jsonb_populate_record(NULL::{}, m.made) AS r",
            commas(columns.iter().map(wanted)),
            relation(table)
        );
        let parameters = typed(&texts, Type::TEXT);
        let client = self.enter().await?;
        let doing = Error::doing("call the conflict function");
        let rows = client.query_typed(&sql, &parameters).await.map_err(doing)?;
        let no_row = || Error::NoRow {
            function: function.to_owned(),
        };
        let row = rows.first().ok_or_else(no_row)?;
        if row.try_get::<_, bool>(0).map_err(doing)? {
            return Err(no_row());
        }
        self.leave();
        read_texts(row, 1..1 + columns.len()).map_err(doing)
    }

    /// Sets REPLICA IDENTITY FULL on a table, so that its old rows are sent whole. Does nothing if the table does not
    /// exist or has that identity already.
    ///
    /// # Errors
    /// What the server says, for example if the table is locked or belongs to another role.
    pub async fn send_old_rows(&mut self, schema: &str, table: &str) -> Result<()> {
        let client = self.enter().await?;
        let sql = "SELECT format('ALTER TABLE %I.%I REPLICA IDENTITY FULL', n.nspname, c.relname) FROM pg_class c \
                   JOIN pg_namespace n ON n.oid = c.relnamespace \
                   WHERE n.nspname = $1 AND c.relname = $2 AND c.relreplident <> 'f'";
        let doing = Error::doing("have whole old rows sent");
        let parameters: [Typed<'_>; 2] = [(&schema, Type::TEXT), (&table, Type::TEXT)];
        let rows = client.query_typed(sql, &parameters).await.map_err(doing)?;
        for row in rows {
            let sql: String = match self.session.may_act {
                true => render::send_old_rows(schema, table),
                false => row.try_get(0).map_err(doing)?,
            };
            client.batch_execute(&sql).await.map_err(doing)?;
        }
        self.leave();
        Ok(())
    }
}
