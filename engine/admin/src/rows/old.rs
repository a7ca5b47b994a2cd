//! Reads the old rows: from one server, or from one of each cell in turn.

use std::pin::pin;

use anyhow::{Context, ensure};
use futures_util::{SinkExt, StreamExt};
use synapse_shard_map::ShardSet;
use tokio_postgres::Client;

use super::{COLUMNS, SETTINGS, Source, connect};
use crate::partial::{Share, is_endpoint, require_all_old_rows, require_whole, share};
use crate::scratch::{Scratch, Scratches};
use crate::survey::require_fit;

pub(super) const OWN_ROW_ONLY: &str = "each cell is read by itself, so --where can look at no other row of a table; hint: list the keys, as in 'id IN (1, 2)'";
/// The last column is the condition that a row is no stray of a move.
const CELL: &str = "SELECT synapse.own_cell(), synapse.served()::text, (SELECT coalesce(jsonb_object_agg(cell, digest), '{}')::text FROM synapse.digests), \
    synapse.spell_served(nspname, relname) FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = to_regclass($1)";

const OTHER_TABLE: &str = "SELECT FROM pg_locks JOIN pg_class c ON c.oid = relation \
    WHERE pid = pg_backend_pid() AND relkind IN ('r', 'p', 'm', 'f') AND c.oid >= 16384 AND relnamespace <> 'synapse'::regnamespace \
      AND coalesce(pg_partition_root(c.oid), c.oid) <> coalesce(pg_partition_root(to_regclass($1)), to_regclass($1)) LIMIT 1";

/// The server that is read next.
pub(super) struct Old {
    client: Client,
    is_endpoint: bool,
    /// Only these are wanted, from this one server.
    shards: Option<ShardSet>,
    scratch: Option<Scratch>,
    /// The other cells, and the role and database.
    rest: Option<(Scratches, String, String)>,
}

/// Which rows.
pub(super) struct Wanted<'a> {
    pub(super) name: &'a str,
    /// That name, perhaps with `ONLY`.
    pub(super) table: &'a str,
    /// The columns.
    pub(super) list: &'a str,
    pub(super) condition: &'a str,
}

impl Old {
    pub(super) async fn open(source: &Source, (user, database): (&str, &str)) -> anyhow::Result<Old> {
        let (client, scratch, rest) = match source {
            Source::Server(dsn) => {
                let client = connect(dsn).await?;
                require_whole(&client).await?;
                (client, None, None)
            }
            Source::Archives {
                archives,
                at,
                only,
                scratch,
            } => {
                let mut all = Scratches::plan(archives, (*at, only.map(|it| it.0)), scratch).await?;
                let are_cells = all.are_cells;
                let (first, client) = all.next((user, database)).await?.context("there is no archive")?;
                (
                    client,
                    Some(first),
                    are_cells.then(|| (all, user.to_owned(), database.to_owned())),
                )
            }
        };
        client
            .batch_execute(&format!("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; {SETTINGS}"))
            .await?;
        let (is_endpoint, shards) = match source {
            Source::Server(dsn) => (is_endpoint(dsn).await?, None),
            Source::Archives { only, .. } => (false, only.map(|it| it.1)),
        };
        Ok(Old {
            shards,
            client,
            is_endpoint,
            scratch,
            rest,
        })
    }

    /// Those that the table had.
    pub(super) async fn columns(&mut self, name: &str) -> anyhow::Result<Vec<String>> {
        let rows = self.client.query(COLUMNS, &[&name]).await?;
        ensure!(!rows.is_empty(), "there was no table {name} at that moment");
        Ok(rows.iter().map(|it| it.get(0)).collect())
    }

    /// Copies the rows into a table of `work`, and returns their number.
    pub(super) async fn copy(mut self, wanted: &Wanted<'_>, work: &Client, into: &str) -> anyhow::Result<u64> {
        if let Some(shards) = self.shards {
            let cell = self.client.query_one(CELL, &[&wanted.name]).await?;
            let (name, serves, served): (&str, &str, Option<&str>) = (cell.get(0), cell.get(1), cell.get(3));
            let lacked = shards - ShardSet::of_bits(serves);
            ensure!(
                lacked == ShardSet::EMPTY,
                "cell {name} did not serve the shards {lacked} at that moment"
            );
            let served = served
                .with_context(|| format!("{} was not sharded; hint: leave --cell and --shards out", wanted.name))?;
            self.require_own_row(wanted).await?;
            return self
                .copy_here(wanted, Some(&served.replacen(serves, &shards.bits(), 1)), work, into)
                .await;
        }
        let Some((mut rest, user, database)) = self.rest.take() else {
            require_all_old_rows(&self.client, self.is_endpoint, wanted.name).await?;
            return self.copy_here(wanted, None, work, into).await;
        };
        if share(&self.client, self.is_endpoint, wanted.name).await? != Share::Part {
            return self.copy_here(wanted, None, work, into).await;
        }
        let (mut count, mut cells) = (0, Vec::<[String; 3]>::new());
        loop {
            let cell = self.client.query_one(CELL, &[&wanted.name]).await?;
            self.require_own_row(wanted).await?;
            count += self.copy_here(wanted, cell.get(3), work, into).await?;
            cells.push([0, 1, 2].map(|at| cell.get(at)));
            drop(self.scratch.take());
            let Some((scratch, client)) = rest.next((&user, &database)).await? else {
                return require_fit(cells.iter().map(|it| it.each_ref().map(String::as_str))).map(|()| count);
            };
            client.batch_execute(&format!("BEGIN READ ONLY; {SETTINGS}")).await?;
            (self.scratch, self.client) = (Some(scratch), client);
        }
    }

    /// A cell has only some of the other rows that a condition may read. Locks show what its functions have read.
    async fn require_own_row(
        &self,
        Wanted {
            name, table, condition, ..
        }: &Wanted<'_>,
    ) -> anyhow::Result<()> {
        let probe = format!("SELECT count(*) FROM {table} WHERE (\n{condition}\n)");
        self.client
            .query_one(&probe, &[])
            .await
            .context("cannot read the old rows")?;
        ensure!(
            !has_subquery(condition) && self.client.query_opt(OTHER_TABLE, &[name]).await?.is_none(),
            OWN_ROW_ONLY
        );
        Ok(())
    }

    async fn copy_here(
        &self,
        wanted: &Wanted<'_>,
        served: Option<&str>,
        work: &Client,
        into: &str,
    ) -> anyhow::Result<u64> {
        let Wanted {
            table, list, condition, ..
        } = wanted;
        let mut query = format!("SELECT {list} FROM {table} WHERE (\n{condition}\n)");
        if let Some(served) = served {
            query += &format!(" AND (tableoid, ctid) IN (SELECT tableoid, ctid FROM {table} c WHERE {served})");
        }
        let rows = self.client.copy_out(&format!("COPY ({query}) TO STDOUT")).await;
        let rows = rows.context("cannot read the old rows")?;
        let mut sink = pin!(work.copy_in(&format!("COPY {into} FROM STDIN")).await?);
        sink.send_all(&mut pin!(rows.fuse())).await?;
        Ok(sink.finish().await?)
    }
}

/// Words in plain quotes are passed over. With other quotes it may say yes too often.
pub(super) fn has_subquery(condition: &str) -> bool {
    let is_plain = !condition.contains(['\\', '$', '"', '/']) && !condition.contains("--");
    let code = condition.split('\'').step_by(if is_plain { 2 } else { 1 });
    let mut words = code.flat_map(|it| it.split(|letter: char| !letter.is_alphanumeric() && letter != '_'));
    words.any(|it| it.eq_ignore_ascii_case("select") || it.eq_ignore_ascii_case("table"))
}
