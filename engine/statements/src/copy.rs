//! Copies whole tables from a snapshot into another server.

use bytes::Bytes;
use futures_util::{SinkExt, Stream, TryStreamExt};
use postgres_protocol::escape::escape_literal;
use synapse_engine_identity::ColumnId;
use synapse_engine_plan::Table;
use tokio_postgres::{Client, Config};

use crate::error::{Error, Result};
use crate::name::relation;
use crate::owner::{Until, act_as_ourselves, act_as_owner};
use crate::render;
use crate::session::{Options, Tls, connect};

/// The tables that hold the displaced rows of a user table. They are copied from the same snapshot as that table. From
/// another snapshot, a row that was displaced or came back in between would be missing, or exist twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DisplacedTable {
    /// The displaced rows: `synapse.displaced`.
    Displaced,
    /// Their blockers: `synapse.rivals`.
    Rivals,
}

impl DisplacedTable {
    /// Both tables.
    pub const ALL: [DisplacedTable; 2] = [DisplacedTable::Displaced, DisplacedTable::Rivals];

    const fn name(self) -> &'static str {
        match self {
            DisplacedTable::Displaced => "synapse.displaced",
            DisplacedTable::Rivals => "synapse.rivals",
        }
    }

    const fn columns(self) -> &'static str {
        match self {
            DisplacedTable::Displaced => {
                "table_schema, table_name, row_id, key, image, origin, hlc, rivals, displaced_at"
            }
            DisplacedTable::Rivals => "table_schema, table_name, row_id, rival_id, row_key, rival_key, origin, hlc",
        }
    }

    /// The SQL condition that a row belongs to `table`.
    fn is_of(table: &Table) -> String {
        let (schema, name) = (escape_literal(&table.schema), escape_literal(&table.name));
        format!("table_schema = {schema} AND table_name = {name}")
    }
}

/// A session that reads tables as an exported snapshot shows them.
#[derive(Debug)]
pub struct CopySource {
    client: Client,
}

impl CopySource {
    /// Connects, and opens a transaction that sees what `snapshot` sees. The session that exported the snapshot must
    /// still be open during this call. It may end afterwards.
    pub async fn connect(config: &Config, tls: impl Tls, options: &Options, snapshot: &str) -> Result<CopySource> {
        let client = connect(config, tls, options).await?;
        let name = escape_literal(snapshot);
        let sql = format!("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET TRANSACTION SNAPSHOT {name}");
        client
            .batch_execute(&sql)
            .await
            .map_err(Error::doing("take a snapshot"))?;
        Ok(CopySource { client })
    }

    /// Reads the table's own rows in COPY's text format, with columns in the order given. Each piece ends at the end of
    /// a row.
    pub async fn rows(
        &self,
        table: &Table,
        columns: &[ColumnId],
    ) -> Result<impl Stream<Item = Result<Bytes>> + Send + use<>> {
        let stream = self.client.copy_out(&render::copy_out(table, columns)).await;
        let stream = stream.map_err(Error::doing("copy a table out"))?;
        Ok(stream.map_err(Error::doing("copy a table out")))
    }

    /// Reads the table's entries in `aside`, in the same form as [`Self::rows`].
    ///
    /// # Errors
    /// What the server says.
    pub async fn aside(
        &self,
        table: &Table,
        aside: DisplacedTable,
    ) -> Result<impl Stream<Item = Result<Bytes>> + Send + use<>> {
        let (columns, name, is_of) = (aside.columns(), aside.name(), DisplacedTable::is_of(table));
        let sql = format!("COPY (SELECT {columns} FROM {name} WHERE {is_of}) TO STDOUT");
        let doing = Error::doing("copy displaced rows out");
        let stream = self.client.copy_out(&sql).await.map_err(doing)?;
        Ok(stream.map_err(doing))
    }
}

/// A session that fills tables from a copy. It has no origin and writes no marker: nothing reads the stream of a node
/// that is being filled.
#[derive(Debug)]
pub struct CopyTarget {
    client: Client,
}

/// A table that was filled in a transaction which is still open. If this is dropped without a commit, nothing is kept,
/// and the session cannot be used any more.
#[derive(Debug)]
#[must_use = "nothing stays that is not committed"]
pub struct Filled<'t> {
    client: &'t Client,
    rows: u64,
}

impl CopyTarget {
    /// Connects and sets up the session. `options` should make commits wait for the flush, because a table that counts
    /// as copied must survive a crash.
    pub async fn connect(config: &Config, tls: impl Tls, options: &Options) -> Result<CopyTarget> {
        let client = connect(config, tls, options).await?;
        let settings = "SET session_replication_role = replica; SET row_security = off";
        let doing = Error::doing("set up a copy session");
        client.batch_execute(settings).await.map_err(doing)?;
        Ok(CopyTarget { client })
    }

    /// Replaces the table's own rows by `rows`, in COPY's text format with columns in the order given. The transaction
    /// stays open. Rows that an interrupted copy left are deleted first. An error of the stream `rows` is returned
    /// unchanged. Then none of the rows are kept, and the session cannot be used any more.
    pub async fn replace<E: From<Error>>(
        &self,
        table: &Table,
        columns: &[ColumnId],
        rows: impl Stream<Item = std::result::Result<Bytes, E>> + Send,
    ) -> std::result::Result<Filled<'_>, E> {
        let name = relation(table);
        let client = &self.client;
        // An interrupted copy may still be running on the server. The lock waits for its end.
        let begin = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; LOCK TABLE ONLY {name} IN SHARE ROW EXCLUSIVE MODE; DELETE FROM ONLY {name}"
        );
        client
            .batch_execute(&begin)
            .await
            .map_err(Error::doing("empty a table"))?;
        act_as_owner(client, table, Until::Commit).await?;
        let rows = copy_in(client, &render::copy_in(table, columns), rows).await?;
        act_as_ourselves(client, Until::Commit).await?;
        Ok(Filled { client, rows })
    }
}

impl Filled<'_> {
    /// Replaces the table's entries in `aside` by `rows`, as [`CopyTarget::replace`] does.
    ///
    /// # Errors
    /// As [`CopyTarget::replace`].
    pub async fn aside<E: From<Error>>(
        &self,
        table: &Table,
        aside: DisplacedTable,
        rows: impl Stream<Item = std::result::Result<Bytes, E>> + Send,
    ) -> std::result::Result<(), E> {
        let (columns, name, is_of) = (aside.columns(), aside.name(), DisplacedTable::is_of(table));
        let doing = Error::doing("forget displaced rows of a copy that was cut off");
        let before = format!("DELETE FROM {name} WHERE {is_of}");
        self.client.batch_execute(&before).await.map_err(doing)?;
        let sql = format!("COPY {name} ({columns}) FROM STDIN");
        copy_in(self.client, &sql, rows).await.map(|_| ())
    }

    /// Commits, and returns the number of rows that were copied into the table.
    ///
    /// # Errors
    /// What the server says.
    pub async fn commit(self) -> Result<u64> {
        let doing = Error::doing("commit a copied table");
        self.client.batch_execute("COMMIT").await.map_err(doing)?;
        Ok(self.rows)
    }
}

async fn copy_in<E: From<Error>>(
    client: &Client,
    sql: &str,
    rows: impl Stream<Item = std::result::Result<Bytes, E>> + Send,
) -> std::result::Result<u64, E> {
    let doing = Error::doing("copy a table in");
    let sink = client.copy_in(sql).await.map_err(doing)?;
    let mut sink = std::pin::pin!(sink);
    let mut rows = std::pin::pin!(rows);
    // On an error the sink is dropped unfinished: the server fails the COPY, and with it the transaction.
    while let Some(piece) = rows.try_next().await? {
        sink.as_mut().feed(piece).await.map_err(doing)?;
    }
    Ok(sink.as_mut().finish().await.map_err(doing)?)
}
