//! Puts rows of a table back as they were at a moment, by one ordinary transaction.

mod old;
mod routed;

use std::fmt;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use serde::Serialize;
use synapse_backup_catalog::target::Moment;
use synapse_engine_context::sql::Server;
use synapse_engine_identity::CellName;
use synapse_shard_map::ShardSet;
use synapse_wal_client::Dsn;
use tokio_postgres::Client;

use crate::Archives;
use crate::partial::{Share, is_endpoint, require_all_rows};
use old::{Old, Wanted};
use routed::Routed;

/// Both servers spell a value in the same way, and hide no row.
const SETTINGS: &str = "SET LOCAL DateStyle = ISO; SET LOCAL IntervalStyle = postgres; SET LOCAL extra_float_digits = 3; \
    SET LOCAL row_security = off; SET LOCAL statement_timeout = 0";
const NAME: &str = "SELECT format('%s.%I', relnamespace::regnamespace, relname), CASE relkind WHEN 'r' THEN 'ONLY ' ELSE '' END, \
    relkind = 'r' AND EXISTS (SELECT FROM pg_inherits WHERE inhparent = oid) FROM pg_class WHERE oid = to_regclass($1) AND relkind IN ('r', 'p')";
const COLUMNS: &str = "SELECT attname::text, attidentity = 'a', EXISTS (SELECT FROM pg_constraint WHERE (conrelid, contype) = (attrelid, 'p') AND attnum = ANY (conkey)), \
    concat(quote_ident(attname), ' ', format_type(atttypid, atttypmod), ' COLLATE ' || nullif(attcollation, 0)::regcollation) \
    FROM pg_attribute WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped AND attgenerated = '' ORDER BY attnum";
const OLD: &str = "pg_temp.synapse_old_rows";
/// How many rows a plan shows.
const SAMPLE: usize = 5;

/// Where the old rows are.
#[derive(Clone, Debug)]
pub enum Source {
    /// In a server that an operator has restored.
    Server(Box<Dsn>),
    /// In the archives.
    Archives {
        /// Which.
        archives: Box<Archives>,
        /// The moment.
        at: Moment,
        /// Only this cell is read, and only its rows of these shards.
        only: Option<(CellName, ShardSet)>,
        /// The directory in which a server is restored for the time.
        scratch: PathBuf,
    },
}

/// What is to come back.
#[derive(Clone, Debug)]
pub struct Rows {
    /// The table, as SQL names it.
    pub table: String,
    /// A condition on the old rows.
    pub condition: String,
    /// Only these columns of rows that still exist. Empty for whole rows, deleted ones too.
    pub columns: Vec<String>,
    /// Rows that were written after this stay as they are.
    pub changed_until: Option<Moment>,
    /// With `changed_until`: rows that are gone come back, although nothing says when they were deleted.
    pub with_deleted: bool,
    /// What happens to rows that have other values now.
    pub changed: ChangedRows,
}

/// What happens to rows that have other values now. Nothing says whether the mistake has changed a value, or a good write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangedRows {
    /// They are updated only as far as `columns` or `changed_until` say. Without both, nothing is written if there are any.
    Refuse,
    /// They get all their old values.
    Overwrite,
    /// They stay as they are.
    Keep,
}

/// What was found.
#[derive(Clone, Debug, Default, Serialize)]
pub struct RowsPlan {
    /// The table.
    pub table: String,
    /// How many old rows meet the condition.
    pub matched: u64,
    /// How many of these have other values now, and get their old ones.
    pub updated: u64,
    /// The columns that differ in these rows, each with its number of rows.
    pub updated_columns: Vec<(String, u64)>,
    /// Why nothing is written, even if it is confirmed.
    pub refusal: Option<String>,
    /// How many are gone, and come back.
    pub inserted: u64,
    /// How many differ, and stay: they were written too late, or are gone and were not asked for.
    pub kept: u64,
    /// Columns that the table did not have then. They keep their values, or get their defaults.
    pub new_columns: Vec<String>,
    /// Some rows as they are, if they are, and as they were.
    pub sample: Vec<(Option<String>, String)>,
    /// Whether it was committed.
    pub done: bool,
}

struct Column {
    name: String,
    is_key: bool,
    /// `GENERATED ALWAYS AS IDENTITY`
    is_fixed: bool,
    /// Its name, type and collation.
    definition: String,
}

/// The table in the running cluster.
struct Described {
    name: String,
    /// What leaves its heirs out.
    only: String,
    columns: Vec<Column>,
    share: Share,
}

impl Rows {
    /// Compares the old rows with those that `live` has, and with `confirm` writes them there.
    ///
    /// # Errors
    /// If the table has no primary key, a server has only a part of it, or a server refuses. Nothing is changed then.
    pub async fn restore(&self, live: &Dsn, source: &Source, confirm: bool) -> anyhow::Result<RowsPlan> {
        // A mistake shows before the long part.
        let is_endpoint = is_endpoint(live).await?;
        self.describe(&connect(live).await?, is_endpoint).await?;
        let mut old = Old::open(source, (live.user(), live.database())).await?;
        let work = connect(live).await?;
        work.batch_execute(&format!("BEGIN; {SETTINGS}")).await?;
        let Described {
            name,
            only,
            mut columns,
            share,
        } = self.describe(&work, is_endpoint).await?;
        let had = old.columns(&name).await?;
        let new_columns = columns
            .extract_if(.., |it| !it.is_key && !had.contains(&it.name))
            .map(|it| it.name)
            .collect();
        let (table, list) = (format!("{only}{name}"), listed(&columns, "", |_| true));
        let types = Vec::from_iter(columns.iter().map(|it| &*it.definition)).join(", ");
        work.batch_execute(&format!("CREATE TEMPORARY TABLE {OLD} ({types}) ON COMMIT DROP"))
            .await?;
        let wanted = Wanted {
            name: &name,
            table: &table,
            list: &list,
            condition: &self.condition,
        };
        let plan = RowsPlan {
            matched: old.copy(&wanted, &work, OLD).await?,
            table: name,
            new_columns,
            ..RowsPlan::default()
        };
        let routed = match share {
            Share::Routed => Some(Routed::begin(live, &work, &table, &columns).await?),
            Share::All | Share::Part | Share::AllOrNone | Share::Unknown => None,
        };
        self.compare(&work, (&table, routed), &columns, plan, confirm).await
    }

    async fn describe(&self, live: &Client, is_endpoint: bool) -> anyhow::Result<Described> {
        let only = self
            .table
            .split_once(' ')
            .filter(|it| it.0.eq_ignore_ascii_case("only"));
        let row = live.query_opt(NAME, &[&only.map_or(&*self.table, |it| it.1)]).await?;
        let row = row.with_context(|| {
            format!(
                "there is no table {}; hint: create it first, if it was dropped",
                self.table
            )
        })?;
        let name: String = row.get(0);
        ensure!(
            only.is_some() || !row.get::<_, bool>(2),
            "other tables inherit from {name}, and each has its own rows; hint: restore each of them, and this one as 'ONLY {name}'"
        );
        let share = require_all_rows(live, is_endpoint, &name).await?;
        ensure!(
            share != Share::Routed || self.changed_until.is_none(),
            "rows that move between cells do not show when they were written; hint: leave out --changed-until, and narrow --where"
        );
        ensure!(
            share != Share::Routed || !old::has_subquery(&self.condition),
            old::OWN_ROW_ONLY
        );
        let column = |row: &tokio_postgres::Row| Column {
            name: row.get(0),
            is_fixed: row.get(1),
            is_key: row.get(2),
            definition: row.get(3),
        };
        let mut columns: Vec<Column> = live.query(COLUMNS, &[&name]).await?.iter().map(column).collect();
        ensure!(
            columns.iter().any(|it| it.is_key),
            "{name} has no primary key, so its rows cannot be told apart; hint: use pitr-restore, and copy them by hand"
        );
        if let Some(unknown) = self
            .columns
            .iter()
            .find(|name| columns.iter().all(|it| it.name != **name))
        {
            bail!("{name} has no column {unknown} that can be written");
        }
        columns.retain(|it| it.is_key || self.columns.is_empty() || self.columns.contains(&it.name));
        Ok(Described {
            name,
            only: row.get(1),
            columns,
            share,
        })
    }

    async fn compare(
        &self,
        live: &Client,
        (table, routed): (&str, Option<Routed>),
        columns: &[Column],
        mut plan: RowsPlan,
        confirm: bool,
    ) -> anyhow::Result<RowsPlan> {
        let is_set = |it: &Column| !it.is_key && !it.is_fixed;
        let pair =
            |of: &dyn Fn(&Column) -> bool| ["now.", "was."].map(|side| format!("ROW({})", listed(columns, side, of)));
        let ([now_key, was_key], [now, was], [now_all, was_all]) =
            (pair(&|it| it.is_key), pair(&is_set), pair(&|_| true));
        // Not every type has an operator for equality.
        let differs = format!("{now}::text COLLATE \"C\" <> {was}::text");
        let may_update = self.changed != ChangedRows::Keep;
        let is_early = self.changed_until.map_or(may_update.to_string(), |it| {
            format!(
                "(pg_xact_commit_timestamp(now.xmin) > {}) IS NOT TRUE",
                escape_literal(&it.to_string())
            )
        });
        let (updates, is_gone) = (format!("{differs} AND {is_early}"), "now.ctid IS NULL");
        let with_deleted = self.columns.is_empty() && (self.changed_until.is_none() || self.with_deleted);
        let inserts = if with_deleted { is_gone } else { "false" };
        let present = routed.as_ref().map_or(table, |_| routed::NOW);
        let joined = format!("{OLD} was LEFT JOIN {present} now ON {now_key} = {was_key}");
        live.batch_execute(&format!("ANALYZE {OLD}")).await?;
        self.trust_times(live, &format!("{joined} WHERE {differs} AND NOT {is_early}"))
            .await?;
        let counts = [
            format!("NOT {is_gone} AND {updates}"),
            inserts.to_owned(),
            format!("{is_gone} OR {differs}"),
        ];
        let counted = counts
            .each_ref()
            .map(|it| format!("count(*) FILTER (WHERE {it})"))
            .join(", ");
        let row = live.query_one(&format!("SELECT {counted} FROM {joined}"), &[]).await?;
        let [updated, inserted, all] = [0, 1, 2].map(|at| row.get::<_, i64>(at).unsigned_abs());
        (plan.updated, plan.inserted, plan.kept) = (updated, inserted, all - updated - inserted);
        let shown = format!("CASE WHEN NOT {is_gone} THEN left({now_all}::text, 200) END, left({was_all}::text, 200)");
        let sample = format!(
            "SELECT {shown} FROM {joined} WHERE {} OR {inserts} ORDER BY {was_key} LIMIT {SAMPLE}",
            counts[0]
        );
        let sample = live.query(&sample, &[]).await?;
        plan.sample = sample.iter().map(|it| (it.get(0), it.get(1))).collect();
        let to_update = format!("{joined} WHERE {}", counts[0]);
        plan.updated_columns = differing(live, columns.iter().filter(|it| is_set(it)), &to_update).await?;
        plan.refusal = self.refusal(&plan, routed.is_some());
        if !confirm || plan.refusal.is_some() {
            live.batch_execute("ROLLBACK").await?;
            return Ok(plan);
        }
        if let Some(routed) = routed {
            let rows = [(&*counts[0], updated), (inserts, inserted)]
                .map(|(it, count)| (format!("{joined} WHERE {it}"), count));
            routed.write(live, (table, &plan.table), columns, rows).await?;
            return Ok(RowsPlan { done: true, ..plan });
        }
        let set = listed(columns, "", is_set);
        let update =
            format!("UPDATE {table} now SET ({set}) = {was} FROM {OLD} was WHERE {now_key} = {was_key} AND {updates}");
        let insert = insertion(&plan.table, columns, &format!("{joined} WHERE {inserts}"));
        write(live, [(&update, updated), (&insert, inserted)]).await?;
        Ok(RowsPlan { done: true, ..plan })
    }

    /// An update may undo a good write, so the operator has to say how far it goes.
    fn refusal(&self, plan: &RowsPlan, is_sharded: bool) -> Option<String> {
        let is_open = self.changed == ChangedRows::Refuse && self.columns.is_empty() && self.changed_until.is_none();
        let until = match is_sharded {
            true => "",
            false => "--changed-until with a time just after it, ",
        };
        (is_open && plan.updated > 0).then(|| {
            format!(
                "no row was written, because good changes since that moment would be undone too; hint: pass --columns with \
                 those that the mistake has set, {until}--only-deleted, or --overwrite to undo all changes of these rows"
            )
        })
    }

    /// A node's copy, and a rewrite of the table, give all rows their own time. `late` joins the rows that would stay for theirs.
    async fn trust_times(&self, live: &Client, late: &str) -> anyhow::Result<()> {
        let Some(until) = self.changed_until else { return Ok(()) };
        let sql = format!(
            "SELECT oid::regclass::text FROM pg_class WHERE oid IN (SELECT now.tableoid FROM {late}) AND pg_xact_commit_timestamp(xmin) > {} LIMIT 1",
            escape_literal(&until.to_string())
        );
        if let Some(row) = live.query_opt(&sql, &[]).await? {
            bail!(
                "{} was copied to this node or altered after {until}, so its rows do not show when they were written; \
                 hint: leave out --changed-until, and narrow --where",
                row.get::<_, &str>(0)
            );
        }
        Ok(())
    }
}

/// The columns that differ in the rows which follow `FROM`, each with its number of rows.
async fn differing(
    live: &Client,
    columns: impl Iterator<Item = &Column>,
    rows: &str,
) -> anyhow::Result<Vec<(String, u64)>> {
    let names = Vec::from_iter(columns.map(|it| &it.name));
    let counts = names.iter().map(|name| {
        let name = escape_identifier(name);
        format!("count(*) FILTER (WHERE ROW(now.{name})::text COLLATE \"C\" <> ROW(was.{name})::text)")
    });
    let sql = format!(
        "SELECT ARRAY[{}]::int8[], count(*) FROM {rows}",
        Vec::from_iter(counts).join(", ")
    );
    let counts: Vec<i64> = live.query_one(&sql, &[]).await?.try_get(0)?;
    let all = names.into_iter().zip(counts).filter(|(_, count)| *count > 0);
    Ok(all.map(|(name, count)| (name.clone(), count.unsigned_abs())).collect())
}

/// Commits if each statement writes as many rows as were planned.
async fn write(live: &Client, statements: [(&str, u64); 2]) -> anyhow::Result<()> {
    for (statement, planned) in statements.into_iter().filter(|it| it.1 > 0) {
        require_planned(live.execute(statement, &[]).await?, planned)?;
    }
    Ok(live.batch_execute("COMMIT").await?)
}

fn require_planned(written: u64, planned: u64) -> anyhow::Result<()> {
    ensure!(
        written == planned,
        "nothing was changed, because the server has written {written} of {planned} rows; hint: look for a rule or a trigger \
         that holds writes back. If applications have changed these rows just now, run this again"
    );
    Ok(())
}

fn insertion(table: &str, columns: &[Column], rows: &str) -> String {
    let (list, values) = (listed(columns, "", |_| true), listed(columns, "was.", |_| true));
    format!("INSERT INTO {table} ({list}) OVERRIDING SYSTEM VALUE SELECT {values} FROM {rows}")
}

fn listed(columns: &[Column], side: &str, of: impl Fn(&Column) -> bool) -> String {
    let names = columns
        .iter()
        .filter(|it| of(it))
        .map(|it| format!("{side}{}", escape_identifier(&it.name)));
    Vec::from_iter(names).join(", ")
}

/// As an application does, so that an endpoint's quorum holds for the commit.
pub(crate) async fn connect(dsn: &Dsn) -> anyhow::Result<Client> {
    let Server { config, tls } = Server::of(dsn)?;
    let (client, connection) = config
        .connect(tls)
        .await
        .with_context(|| format!("cannot connect to {dsn}"))?;
    tokio::spawn(connection);
    Ok(client)
}

impl fmt::Display for RowsPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (equal, are) = (
            self.matched.saturating_sub(self.updated + self.inserted + self.kept),
            if self.done { "were" } else { "would be" },
        );
        writeln!(
            f,
            "{} old rows of {} meet the condition, and {equal} of them are unchanged",
            self.matched, self.table
        )?;
        writeln!(
            f,
            "{} {are} updated, {} {are} inserted, and {} that differ stay as they are",
            self.updated, self.inserted, self.kept
        )?;
        if !self.updated_columns.is_empty() {
            let each = self
                .updated_columns
                .iter()
                .map(|(name, rows)| format!("{name} in {rows}"));
            writeln!(f, "the updates set: {}", Vec::from_iter(each).join(", "))?;
        }
        if !self.new_columns.is_empty() {
            writeln!(
                f,
                "these columns are newer, and are not set: {}",
                self.new_columns.join(", ")
            )?;
        }
        // A value may hold what a terminal obeys.
        let shown = |row: &str| row.replace(char::is_control, " ");
        for (now, was) in &self.sample {
            writeln!(
                f,
                "  {} -> {}",
                now.as_deref().map_or("no row".to_owned(), shown),
                shown(was)
            )?;
        }
        Ok(())
    }
}
