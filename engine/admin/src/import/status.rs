//! How far an import is, and what it costs its sources.

use std::fmt;

use serde::Serialize;
use synapse_bin_console::columns::{bytes, row, table};
use synapse_engine_context::sql;
use tokio_postgres::Client;

use super::running::{Import, Stage};
use super::source::Source;
use super::switch::left_behind;

/// The table of the marks counts only for the end of the copy.
const FEED: &str = "SELECT count(*) FILTER (WHERE is_theirs), count(*) FILTER (WHERE is_theirs AND is_copied), \
        EXISTS (SELECT FROM pg_stat_subscription w WHERE w.subid = s.oid AND pid IS NOT NULL AND relid IS NULL), s.oid, \
        bool_and(is_copied) IS TRUE \
    FROM pg_subscription s JOIN pg_database d ON d.oid = subdbid LEFT JOIN pg_subscription_rel ON srsubid = s.oid, \
    LATERAL (SELECT srrelid <> 'synapse_import.marks'::regclass, srsubstate IN ('s', 'r')) AS it (is_theirs, is_copied) \
    WHERE subname = 'synapse_import_' || $1::int AND datname = current_database() GROUP BY s.oid";
const ERRORS: &str = "SELECT apply_error_count + sync_error_count FROM pg_stat_subscription_stats WHERE subid = $1";
const SLOT: &str = "SELECT (pg_current_wal_lsn() - confirmed_flush_lsn)::int8, (pg_current_wal_lsn() - restart_lsn)::int8 \
    FROM pg_replication_slots WHERE slot_name = $1 AND wal_status <> 'lost'";

/// What `import status` shows.
#[derive(Debug, Serialize)]
pub struct ImportStatus {
    stage: Stage,
    sources: Vec<SourceStatus>,
    /// What keeps the import from its switch.
    pub(super) problems: Vec<String>,
}

impl ImportStatus {
    /// Whether an operator has nothing to repair.
    #[must_use]
    pub fn is_well(&self) -> bool {
        self.problems.is_empty() && !(self.stage == Stage::Following && self.is_stopped())
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.sources.iter().any(|it| !it.takes_writes)
    }
}

#[derive(Debug, Serialize)]
struct SourceStatus {
    source: String,
    takes_writes: bool,
    #[serde(flatten)]
    feed: Feed,
    /// WAL of the source that the first node has not confirmed. Null without a slot, as is the next.
    lag_bytes: Option<u64>,
    /// WAL that the source keeps for the import.
    retained_bytes: Option<u64>,
}

/// A subscription, as the first node sees it.
#[derive(Debug, Serialize)]
pub(super) struct Feed {
    pub(super) tables: i64,
    pub(super) tables_copied: i64,
    pub(super) is_copied: bool,
    is_connected: bool,
    /// PostgreSQL 14 does not count them.
    pub(super) errors: Option<i64>,
}

impl Feed {
    pub(super) async fn read(target: &Client, source: i32) -> anyhow::Result<Feed> {
        let row = target.query_one(FEED, &[&source]).await?;
        let errors = match sql::has_table(target, "pg_stat_subscription_stats").await? {
            true => target.query_opt(ERRORS, &[&row.get::<_, u32>(3)]).await?,
            false => None,
        };
        Ok(Feed {
            tables: row.get(0),
            tables_copied: row.get(1),
            is_copied: row.get(4),
            is_connected: row.get(2),
            errors: errors.map(|row| row.get(0)),
        })
    }
}

impl Import {
    /// It changes nothing, and waits for no other command.
    ///
    /// # Errors
    /// If a server fails.
    pub async fn status(&self) -> anyhow::Result<ImportStatus> {
        let (stage, mut sources, mut problems) = (self.gate.stage, Vec::new(), Vec::new());
        for source in &self.sources {
            let status = self.source_status(source).await?;
            if stage == Stage::Following {
                problems.extend(status.problem());
                problems.extend(left_behind(&self.target, source).await?);
            }
            sources.push(status);
        }
        Ok(ImportStatus {
            stage,
            sources,
            problems,
        })
    }

    async fn source_status(&self, source: &Source) -> anyhow::Result<SourceStatus> {
        let slot = source.client.query_opt(SLOT, &[&source.slot().await?]).await?;
        let count = |column: usize| Some(slot.as_ref()?.get::<_, Option<i64>>(column)?.max(0).unsigned_abs());
        Ok(SourceStatus {
            source: source.to_string(),
            takes_writes: !source.is_stopped().await?,
            feed: Feed::read(&self.target, source.number).await?,
            lag_bytes: count(0),
            retained_bytes: count(1),
        })
    }
}

impl SourceStatus {
    fn problem(&self) -> Option<String> {
        let source = &self.source;
        match self.retained_bytes {
            None => Some(format!(
                "{source} has lost the import's slot; hint: run `synapsectl import cancel`, and begin again"
            )),
            Some(_) => (!self.feed.is_connected)
                .then(|| format!("the subscription to {source} does not run; hint: the first node's server logs why. If that lasts, run `synapsectl import cancel`, and begin again")),
        }
    }
}

impl fmt::Display for ImportStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stage = match self.stage {
            Stage::Copying => "the first copy is not complete",
            Stage::Following if self.is_stopped() => {
                "a switch has stopped the writes; unless it still runs, run it again, or run `synapsectl import cancel`"
            }
            Stage::Following => "the first node follows its sources; `synapsectl import switch` is next",
            Stage::Switched => {
                "the cluster takes the writes; run `synapsectl import switch --confirm` again to tidy up"
            }
            Stage::Cancelled => "the import was cancelled, and the endpoints stay closed",
        };
        writeln!(f, "{stage}")?;
        let line = |it: &SourceStatus| {
            let [lag, retained] = [it.lag_bytes, it.retained_bytes].map(|it| it.map_or("-".to_owned(), bytes));
            let tables = format!("{} of {}", it.feed.tables_copied, it.feed.tables);
            let errors = it.feed.errors.map_or("-".to_owned(), |it| it.to_string());
            let writes = if it.takes_writes { "yes" } else { "stopped" };
            row([&it.source, writes, &tables, &lag, &retained, &errors])
        };
        if !self.sources.is_empty() {
            let heading = ["SOURCE", "WRITES", "TABLES", "LAG", "WAL RETAINED", "ERRORS"];
            writeln!(f, "{}", table(heading, self.sources.iter().map(line)).trim_end())?;
        }
        self.problems.iter().try_for_each(|it| writeln!(f, "problem  {it}"))
    }
}
