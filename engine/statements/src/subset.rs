//! Reads, writes and deletes the rows of a table that satisfy a condition, as a move of shards does.
//!
//! All of it runs in the caller's open transaction. A read leaves that with the search path of the table's owner.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{SinkExt, StreamExt, TryStreamExt};
use postgres_protocol::escape::escape_identifier;
use postgres_types::Type;
use synapse_engine_identity::ColumnId;
use synapse_engine_plan::Table;
use tokio::sync::OnceCell;
use tokio_postgres::Client;

use crate::array::{Text, TextArray, Typed, typed};
use crate::error::{Error, Result};
use crate::name::{cast_type, list, relation};
use crate::owner::{Until, act_as_ourselves, act_as_owner, see_names};
use crate::render;
use crate::shape::Shape;

/// Some rows of one table, without those of its partitions.
#[derive(Debug)]
pub struct Subset {
    table: Arc<Table>,
    columns: Vec<ColumnId>,
    condition: String,
    shape: OnceCell<Shape>,
}

impl Subset {
    /// `condition` is SQL about the row `t`. Rows are read and written with these columns, in this order.
    #[must_use]
    pub fn new(table: Arc<Table>, columns: Vec<ColumnId>, condition: String) -> Self {
        Subset {
            table,
            columns,
            condition,
            shape: OnceCell::new(),
        }
    }

    /// Each row in COPY's text format.
    ///
    /// # Errors
    /// What the server says.
    pub async fn read(&self, client: &Client) -> Result<BoxStream<'static, Result<Bytes>>> {
        let doing = Error::doing("copy rows out");
        see_names(client, &self.table, Until::Commit).await?;
        let sql = format!("COPY (SELECT {} {}) TO STDOUT", self.list(), self.from());
        Ok(client.copy_out(&sql).await.map_err(doing)?.map_err(doing).boxed())
    }

    /// How many rows there are, and a digest that does not depend on their order.
    ///
    /// # Errors
    /// What the server says.
    pub async fn digest(&self, client: &Client) -> Result<[i64; 2]> {
        see_names(client, &self.table, Until::Commit).await?;
        let hash = format!("hashtextextended(ROW({})::text COLLATE \"C\", 0)", self.list());
        let sql = format!(
            "SELECT count(*), coalesce(sum({hash}) % (2::numeric ^ 63), 0)::int8 {}",
            self.from()
        );
        let row = client.query_typed_one(&sql, &[]).await;
        let digest = row.and_then(|row| Ok([row.try_get(0)?, row.try_get(1)?]));
        digest.map_err(Error::doing("digest rows"))
    }

    /// Inserts rows that are in COPY's text format. It replaces none. `filter` is SQL about bare columns, without a subquery.
    ///
    /// # Errors
    /// What the server says.
    pub async fn insert(&self, client: &Client, rows: Bytes, filter: Option<&str>) -> Result<()> {
        let doing = Error::doing("copy rows in");
        act_as_owner(client, &self.table, Until::Commit).await?;
        let filter = filter.map(|filter| format!(" WHERE {filter}")).unwrap_or_default();
        let sink = client
            .copy_in(&(render::copy_in(&self.table, &self.columns) + &filter))
            .await;
        let mut sink = std::pin::pin!(sink.map_err(doing)?);
        sink.as_mut().feed(rows).await.map_err(doing)?;
        sink.finish().await.map_err(doing)?;
        act_as_ourselves(client, Until::Commit).await
    }

    /// Deletes the rows with these keys, as far as they exist.
    ///
    /// # Errors
    /// What the server says.
    pub async fn delete(&self, client: &Client, keys: &[Vec<Bytes>]) -> Result<()> {
        let arrays = self.arrays(keys);
        let parameters = typed(&arrays, Type::TEXT_ARRAY);
        let sql = self.delete_sql(client).await?;
        self.write(client, &sql, &parameters).await.map(drop)
    }

    /// For a table without a key: deletes one equal row for each of these, as far as there is one. It reads the whole table.
    ///
    /// # Errors
    /// What the server says.
    pub async fn delete_equal(&self, client: &Client, rows: &[Vec<Option<Bytes>>]) -> Result<()> {
        let array = |at: usize| TextArray(rows.iter().map(|row| row.get(at)?.as_deref()).collect());
        let arrays = Vec::from_iter((0..self.columns.len()).map(array));
        let sql = render::delete_equal(&self.table, &self.columns, &self.condition);
        self.write(client, &sql, &typed(&arrays, Type::TEXT_ARRAY))
            .await
            .map(drop)
    }

    /// Gives a row new values, and returns whether it exists. A column without an entry keeps its value.
    ///
    /// It deletes and inserts, because no UPDATE can set a column GENERATED ALWAYS AS IDENTITY.
    ///
    /// # Errors
    /// What the server says.
    pub async fn update(&self, client: &Client, key: Vec<Bytes>, values: &[Option<Option<Bytes>>]) -> Result<bool> {
        let keys = [key];
        let arrays = self.arrays(&keys);
        let texts = Vec::from_iter(values.iter().flatten().map(|value| Text(value.as_deref())));
        let parameters = arrays.iter().map(|it| (it as _, Type::TEXT_ARRAY));
        let parameters = Vec::from_iter(parameters.chain(texts.iter().map(|it| (it as _, Type::TEXT))));
        let mut number = arrays.len();
        let new = self.columns.iter().zip(values).map(|(id, value)| {
            let column = self.table.at(*id);
            number += usize::from(value.is_some());
            match value {
                Some(_) => format!("${number}::{}", cast_type(&column.type_sql)),
                None => escape_identifier(&column.name),
            }
        });
        let new = Vec::from_iter(new).join(", ");
        let sql = format!(
            "WITH gone AS ({} RETURNING t.*) INSERT INTO {} ({}) OVERRIDING SYSTEM VALUE SELECT {new} FROM gone",
            self.delete_sql(client).await?,
            relation(&self.table),
            self.list()
        );
        Ok(self.write(client, &sql, &parameters).await? > 0)
    }

    /// How many pages the table has. `None` if it has none of these rows.
    ///
    /// # Errors
    /// What the server says.
    pub async fn pages(&self, client: &Client) -> Result<Option<u32>> {
        see_names(client, &self.table, Until::Commit).await?;
        let pages = "(pg_relation_size(t.tableoid) / current_setting('block_size')::int)::oid";
        let sql = format!("SELECT {pages} {} LIMIT 1", self.from());
        let rows = client.query_typed(&sql, &[]).await;
        let pages = rows.and_then(|rows| rows.first().map(|row| row.try_get(0)).transpose());
        pages.map_err(Error::doing("look for rows"))
    }

    /// Deletes up to `limit` rows on these pages. Returns the page on which to go on.
    ///
    /// The server need not find the rows in the order of their pages. So the caller has to look for rows that are left.
    ///
    /// # Errors
    /// What the server says.
    pub async fn delete_on(&self, client: &Client, Range { start, end }: Range<u32>, limit: u32) -> Result<u32> {
        let sql = format!(
            "WITH gone AS (DELETE FROM ONLY {} WHERE ctid = ANY (ARRAY(\
                 SELECT ctid {} AND ctid >= '({start},0)' AND ctid < '({end},0)' LIMIT {limit})) RETURNING ctid) \
             SELECT CASE WHEN count(*) < {limit} THEN {end} ELSE (max(ctid)::text::point)[0]::int8 END::oid FROM gone",
            relation(&self.table),
            self.from()
        );
        act_as_owner(client, &self.table, Until::Commit).await?;
        let next = client.query_typed_one(&sql, &[]).await.and_then(|row| row.try_get(0));
        let next = next.map_err(Error::doing("change rows"))?;
        act_as_ourselves(client, Until::Commit).await.map(|()| next)
    }

    async fn write(&self, client: &Client, sql: &str, parameters: &[Typed<'_>]) -> Result<u64> {
        act_as_owner(client, &self.table, Until::Commit).await?;
        let written = client.execute_typed(sql, parameters).await;
        let written = written.map_err(Error::doing("change rows"))?;
        act_as_ourselves(client, Until::Commit).await.map(|()| written)
    }

    async fn delete_sql(&self, client: &Client) -> Result<String> {
        let table = &self.table;
        let shape = self.shape.get_or_try_init(|| Shape::read(client, table)).await?;
        Ok(format!(
            "DELETE FROM ONLY {} AS t USING {} WHERE {} AND {}",
            relation(table),
            render::rows(table.key.len(), false),
            render::key_equals(table, &table.key, shape, 0),
            self.condition
        ))
    }

    fn arrays<'a>(&self, keys: &'a [Vec<Bytes>]) -> Vec<TextArray<'a>> {
        let array = |at| TextArray(keys.iter().map(|key| key.get(at).map(Bytes::as_ref)).collect());
        (0..self.table.key.len()).map(array).collect()
    }

    fn list(&self) -> String {
        list(&self.table, &self.columns)
    }

    fn from(&self) -> String {
        format!("FROM ONLY {} AS t WHERE {}", relation(&self.table), self.condition)
    }
}
