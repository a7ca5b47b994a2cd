//! Compares the rows with those of the sources, while applications write there.
//!
//! A lock holds a table's writers back for a moment. Meanwhile the source takes a snapshot and writes a mark. The first node
//! holds the subscription at that mark, and takes its own snapshot. Both then have the same commits of that table.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::Context;
use futures_util::future::{try_join, try_join_all};
use serde::Serialize;
use synapse_bin_console::Progress;
use synapse_bin_console::columns::counted;
use synapse_wal_retry::poll;
use tokio_postgres::Client;

use super::POLL_INTERVAL;
use super::running::Import;
use super::source::Source;

/// By name, because a table that inherits can have its columns in another order after a dump.
const COLUMNS: &str = "SELECT concat(string_agg('t.' || quote_ident(attname), ', ' ORDER BY attname COLLATE \"C\")) \
    FROM pg_attribute WHERE attrelid = $1::text::regclass AND attnum > 0 AND NOT attisdropped";
const PUBLISHED: &str = "SELECT prrelid::regclass::text FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid \
    WHERE pubname = 'synapse_import' AND prrelid <> 'synapse_import.marks'::regclass";
const SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT";
/// How many subscriptions wait for this session.
const HELD: &str = "SELECT count(DISTINCT pid)::oid FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))";

/// The result of a comparison.
#[derive(Debug, Default, Serialize)]
pub struct Verified {
    tables: u64,
    rows: u64,
    differing: Vec<Difference>,
}

#[derive(Debug, Serialize)]
struct Difference {
    table: String,
    source_rows: u64,
    node_rows: u64,
}

/// It does not depend on the rows' order, and that of several sources is their sum.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Digest {
    rows: u64,
    sum: i128,
}

impl Verified {
    /// Whether the first node has the rows of the sources.
    #[must_use]
    pub fn is_equal(&self) -> bool {
        self.differing.is_empty()
    }
}

impl Import {
    /// # Errors
    /// Before the end of the first copy, after the switch, or if a server fails.
    pub async fn verify(&mut self) -> anyhow::Result<Verified> {
        self.exclude_others().await?;
        self.require_following()?;
        super::switch::require_fit(self).await?;
        super::merging::require_same(&self.sources, &self.gate.same).await?;
        self.compare().await
    }

    pub(super) async fn compare(&self) -> anyhow::Result<Verified> {
        let reader = crate::server::connect(&self.admin).await?;
        reader.batch_execute("SET jit = off; SET lock_timeout = 0").await?;
        let connect = |it: &Source| Source::connect(it.number, it.dsn.clone());
        let readers = try_join_all(self.sources.iter().map(connect)).await?;
        // For each table the sources that publish it.
        let mut tables = BTreeMap::<String, Vec<usize>>::new();
        for (index, source) in self.sources.iter().enumerate() {
            for table in source.names(PUBLISHED).await? {
                tables.entry(table).or_default().push(index);
            }
        }
        let (bar, mut verified) = (Progress::new("comparing the rows"), Verified::default());
        for (table, of) in tables {
            let pairs = Vec::from_iter(of.into_iter().map(|it| (&self.sources[it], &readers[it].client)));
            let compared = async {
                self.take_snapshots(&table, &pairs, &reader).await?;
                let finish = async |reader: &Client| {
                    let digest = digest(reader, &table).await?;
                    reader.batch_execute("COMMIT").await?;
                    anyhow::Ok(digest)
                };
                try_join(try_join_all(pairs.iter().map(|it| finish(it.1))), finish(&reader)).await
            };
            let compared = compared.await.inspect_err(|_| bar.end());
            let (theirs, ours) = compared.with_context(|| format!("cannot compare {table}"))?;
            let theirs = theirs.into_iter().fold(Digest::default(), |all, it| Digest {
                rows: all.rows + it.rows,
                sum: all.sum + it.sum,
            });
            (verified.tables, verified.rows) = (verified.tables + 1, verified.rows + theirs.rows);
            verified.differing.extend((ours != theirs).then_some(Difference {
                table,
                source_rows: theirs.rows,
                node_rows: ours.rows,
            }));
        }
        bar.end();
        Ok(verified)
    }

    /// Leaves each reader in a transaction.
    async fn take_snapshots(&self, table: &str, sources: &[(&Source, &Client)], reader: &Client) -> anyhow::Result<()> {
        // Then no earlier mark is on its way.
        self.catch_up().await?;
        self.target
            .batch_execute("BEGIN; SELECT FROM synapse_import.marks FOR SHARE")
            .await?;
        for (source, reader) in sources {
            source.lock(table, "SHARE").await?;
            try_join(source.mark(), async { Ok(reader.batch_execute(SNAPSHOT).await?) }).await?;
            source.client.batch_execute("COMMIT").await?;
        }
        let are_held =
            || async { anyhow::Ok(self.target.query_one(HELD, &[]).await?.get::<_, u32>(0) as usize >= sources.len()) };
        poll("the source's changes", POLL_INTERVAL, are_held).await?;
        reader.batch_execute(SNAPSHOT).await?;
        Ok(self.target.batch_execute("ROLLBACK").await?)
    }
}

pub(super) async fn digest(reader: &Client, table: &str) -> anyhow::Result<Digest> {
    let columns: String = reader.query_one(COLUMNS, &[&table]).await?.get(0);
    let sql = format!(
        "SELECT count(*), coalesce(sum(hashtextextended(ROW({columns})::text COLLATE \"C\", 0)), 0)::text FROM ONLY {table} AS t"
    );
    let row = reader.query_typed_one(&sql, &[]).await?;
    Ok(Digest {
        rows: row.get::<_, i64>(0).unsigned_abs(),
        sum: row.get::<_, &str>(1).parse()?,
    })
}

impl fmt::Display for Verified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for it in &self.differing {
            let (table, theirs, ours) = (&it.table, counted(it.source_rows, "row"), it.node_rows);
            writeln!(
                f,
                "{table} differs: the source has {theirs}, and the first node has {ours}"
            )?;
        }
        let (tables, rows) = (counted(self.tables, "table"), counted(self.rows, "row"));
        match self.differing.len() {
            0 => write!(f, "equal: {tables} with {rows}"),
            count => write!(f, "different: {count} of {tables}"),
        }
    }
}
